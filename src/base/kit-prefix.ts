/** Prefix of all keys of the kit. `kvorum del` and `undo` need it without loading the kit. */
export const KIT_PREFIX = 'kit/';

/** Returns the keys by which a service and plain instances in its shard space notice each other. */
export function clashKeys(space: string): { readonly declaration: string; readonly mark: string } {
  const prefix = `${KIT_PREFIX}s/${encodeURIComponent(space)}/`;
  return { declaration: `${prefix}declared`, mark: `${prefix}l/plain-instance` };
}

export function clashMessage(space: string): string {
  const name = JSON.stringify(space);
  return (
    `service(${name}) and client.shards(${name}) use the same shard space, so runs, events and calls stall: ` +
    'give your own space another name. If that service no longer exists, remove its keys with kvorum kit reset'
  );
}
