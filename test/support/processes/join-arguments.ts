/**
 * Arguments for the same node with an empty data directory, which joins the nodes at these peer
 * addresses instead of forming a cluster.
 */
export function joinArguments(args: readonly string[], join: readonly string[], replaces: string | null): string[] {
  const rest: string[] = [];
  for (let at = 0; at < args.length; at++) {
    const arg = args[at] ?? '';
    if (['--initial-cluster', '--join', '--replace'].includes(arg)) at++;
    else rest.push(arg);
  }
  return [...rest, '--join', join.join(','), ...(replaces === null ? [] : ['--replace', replaces])];
}
