/**
 * Says which step of a change of the secret is due.
 *
 * The change has two steps: add the new secret everywhere, and later delete the old one. The second
 * step locks out whatever still depends on the old secret: a member without the new one, a client
 * that is connected with the old one, and a principal whose token the old one has signed. So the
 * check advises the deletion only when it knows of none of these.
 *
 * The first secret of a list signs new tokens, so it counts as the one that is to stay.
 */
import { REPLACED_AFTER_MS } from '../../base/credential-ends.ts';
import { fail, membersOf, names, warn, type Check, type Problem } from './problems.ts';
import type { MemberVitals } from './vitals.ts';

/** Limit on the names of one kind in a message. */
const MAX_NAMES = 20;

interface Holder {
  readonly name: string;
  /** Fingerprints, in the order of the list. */
  readonly secrets: readonly number[];
  readonly uses: readonly Use[];
}

interface Use {
  readonly secret: number;
  readonly kind: string;
  readonly name: string;
  readonly idleMs: number;
}

export const checkSecret: Check = ({ cluster, nodes, manual }) => {
  const holders = nodes.map(holderOf).filter(({ secrets }) => secrets.length > 0);
  if (holders.length === 0) return null;
  const steps = manual('Changing the secret', 'operate/credentials.md');
  const unknown = membersOf(cluster).filter(({ name }) => holders.every((holder) => holder.name !== name));
  const apart = findApart(holders, steps) ?? findMismatch(nodes, steps) ?? findUnequal(holders, steps);
  const problems = [apart, findIgnoredFiles(nodes, steps)].filter((problem) => problem !== null);
  if (problems.length > 0) return problems;
  const count = holders[0]!.secrets.length;
  if (count === 1) return unknown.length === 0 ? 'one' : `one on ${names(holders)}; other nodes were not checked`;
  if (unknown.length > 0) {
    const message = `${count} secrets are accepted by ${names(holders)}; the secrets of ${names(unknown)} are unknown`;
    return [warn(message, 'delete no secret before all nodes are checked: name their HTTP addresses in --endpoints')];
  }
  const firsts = namesBy(holders, ({ secrets }) => `${secrets[0]}`);
  if (firsts.length > 1) {
    const message = `all members have the same ${count} secrets, but ${firsts.join(' and ')} sign tokens with different ones`;
    return [warn(message, `put the new secret first in every list: ${steps}`)];
  }
  return [adviseDeletion(holders, steps)];
};

function holderOf({ name, metrics }: MemberVitals): Holder {
  const idle = metrics?.all('kvorum_secret_idle_seconds') ?? [];
  const uses = (metrics?.labels('kvorum_secret_idle_seconds') ?? []).map((labels, at) => ({
    secret: Number(labels['fingerprint']),
    kind: labels['kind'] ?? '',
    name: labels['name'] ?? '',
    idleMs: idle[at]! * 1000,
  }));
  return { name, secrets: metrics?.all('kvorum_secret_fingerprint') ?? [], uses };
}

/** Finds members that cannot connect again, because they share no secret. */
function findApart(holders: readonly Holder[], steps: string): Problem | null {
  const apartFrom = ({ secrets }: Holder): readonly Holder[] =>
    holders.filter((other) => !other.secrets.some((secret) => secrets.includes(secret)));
  const [worst] = holders.toSorted((one, other) => apartFrom(other).length - apartFrom(one).length);
  const others = apartFrom(worst!);
  if (others.length === 0) return null;
  const message = `${worst!.name} shares no secret with ${names(others)}, and cannot connect again`;
  return fail(message, `give all members a list with both secrets: ${steps}`, 'KvorumSecretsDiffer');
}

/** Returns the names of the members that refuse a node for its secret. */
export function mismatchesOf({ metrics }: Pick<MemberVitals, 'metrics'>): string[] {
  return (metrics?.labels('kvorum_secret_mismatch') ?? []).map((labels) => labels['member'] ?? '');
}

/** Like `findApart`, for members whose metrics are out of reach. */
function findMismatch(nodes: readonly MemberVitals[], steps: string): Problem | null {
  const node = nodes.find((one) => mismatchesOf(one).length > 0);
  if (node === undefined) return null;
  const message = `${node.name} shares no secret with ${mismatchesOf(node).join(', ')}, so they cannot connect`;
  return warn(message, `give all members a list with both secrets: ${steps}`);
}

function findIgnoredFiles(nodes: readonly MemberVitals[], steps: string): Problem | null {
  const ignoring = nodes.filter(({ metrics }) => metrics?.max('kvorum_secret_replacement_refused') === 1);
  if (ignoring.length === 0) return null;
  return warn(
    `the secret file is not accepted by ${names(ignoring)}: a member that restarts with it may be locked out`,
    `put the former secret back, alone or in a list with the new one; the log of the node has the reason. ${steps}`,
  );
}

/**
 * Finds a step that is done on some members only. If the shortest list lacks the first secret of a
 * longer one, the new secret is being added. Otherwise the old one is being deleted.
 */
function findUnequal(holders: readonly Holder[], steps: string): Problem | null {
  if (namesBy(holders, ({ secrets }) => secrets.toSorted((a, b) => a - b).join()).length === 1) return null;
  const longest = holders.reduce((one, other) => (other.secrets.length > one.secrets.length ? other : one));
  const lacking = holders.filter(({ secrets }) => !secrets.includes(longest.secrets[0]!));
  if (lacking.length > 0) {
    const message = `step 1 is not finished: the first secret of ${longest.name} is missing on ${names(lacking)}`;
    const help = `add the new secret there, or the deletion of the old one locks these members out: ${steps}`;
    return warn(message, help, 'KvorumSecretsDiffer');
  }
  const isShared = (secret: number): boolean => holders.every(({ secrets }) => secrets.includes(secret));
  const keeping = holders.filter(({ secrets }) => !secrets.every(isShared));
  const message = `a further secret, after the first one, is on ${names(keeping)} only`;
  const help = `if it is the old one, finish step 2: delete it there. If it is new, put it first in every list: ${steps}`;
  return warn(message, help, 'KvorumSecretsDiffer');
}

/** All members have the same secrets, and the same first one. */
function adviseDeletion(holders: readonly Holder[], steps: string): Problem {
  const [kept] = holders[0]!.secrets;
  const uses = holders.flatMap((holder) => holder.uses);
  // A principal may have several tokens, and its new one may be in use at another member.
  const hasMoved = (old: Use): boolean =>
    old.idleMs >= REPLACED_AFTER_MS &&
    uses.some(
      (use) => use.secret === kept && use.kind === old.kind && use.name === old.name && use.idleMs <= old.idleMs,
    );
  const lockedOut = ['client', 'principal'].flatMap((kind) => {
    const found = uses.filter((use) => use.kind === kind && use.secret !== kept && !hasMoved(use));
    const all = [...new Set(found.map(({ name }) => name))].toSorted();
    const more = all.length > MAX_NAMES ? ' and others' : '';
    return all.length === 0
      ? []
      : [`the ${kind}${all.length === 1 ? '' : 's'} ${all.slice(0, MAX_NAMES).join(', ')}${more}`];
  });
  const order = 'The first secret of the list stays, so it must be the new one';
  if (lockedOut.length > 0) {
    const message = `step 1 is done; deleting the old secret now would lock out ${lockedOut.join(', and ')}`;
    return warn(message, `give clients the new secret, and principals new tokens. ${order}: ${steps}`);
  }
  const silent = holders.filter((holder) => holder.uses.length === 0);
  if (silent.length > 0) {
    const message = `step 1 is done, but the version of ${names(silent)} does not tell who uses the old secret`;
    const help = `delete the old secret once \`kvorum access show\` lists no new use of it, and clients have the new one. ${order}: ${steps}`;
    return warn(message, help);
  }
  return warn(
    'step 2 is due: no member has seen a caller that still needs the old secret',
    `delete it. ${order}: ${steps}`,
  );
}

/** Returns the names of the nodes with the same key, for each key. */
function namesBy(holders: readonly Holder[], keyOf: (holder: Holder) => string): string[] {
  const keys = new Set(holders.map(keyOf));
  return Array.from(keys, (key) => names(holders.filter((holder) => keyOf(holder) === key)));
}
