/** Shard maps as text. */
import type { FailingInstance } from '../../src/api/shard-failures.ts';
import type { ShardInstance, ShardMap, ShardOwner, ShardSpaceInfo, ShardUpdate } from '../../src/api/shards.ts';
import { showDuration } from '../../src/base/duration-text.ts';
import { printableName } from './lock-output.ts';
import { printable, table } from './output.ts';

export function showSpaces(spaces: readonly ShardSpaceInfo[]): string {
  return table(
    ['SPACE', 'SHARDS', 'BALANCING', 'DRAIN TIMEOUT', 'STABILIZATION', 'MAX MOVING'],
    spaces.map(({ space, shards, paused, drainTimeoutMs, stabilizationMs, maxMovingRatio }) => [
      printable(space),
      String(shards),
      paused ? 'paused' : 'on',
      showDuration(drainTimeoutMs),
      showDuration(stabilizationMs),
      String(maxMovingRatio),
    ]),
  );
}

/** Instances with the number of their shards, those that fail, and the shards not at work. */
export function showSpace(map: ShardMap, failing: readonly FailingInstance[] = []): string {
  const { space, shards, paused, instances, owners } = map;
  const balancing = paused ? ', balancing is paused' : '';
  const count = instances.length === 1 ? '1 instance' : `${instances.length} instances`;
  const head = `shard space ${printableName(space)}: ${shards} shards, ${count}${balancing}\n`;
  const shown = instances.map((instance) => instanceRow(instance, owners));
  const parts = [head];
  if (shown.length > 0)
    parts.push(table(['INSTANCE', 'ADDRESS', 'VERSION', 'WEIGHT', 'SHARDS', 'DRAINING', 'LEASE', ''], shown));
  const reasons = failing.map(({ name, state, reason }) => [printable(name), state, printable(reason)]);
  if (reasons.length > 0) parts.push(table(['CANNOT WORK', 'STATE', 'REASON'], reasons));
  const idle = idleRows(map);
  if (idle.length > 0) parts.push(table(['SHARD', 'STATE', 'OWNER', 'NEXT OWNER'], idle));
  return parts.join('\n');
}

function instanceRow(instance: ShardInstance, owners: readonly ShardOwner[]): string[] {
  const { lease, name, address, appVersion, weight, leaving } = instance;
  const own = owners.filter((owner) => owner.lease === lease);
  return [
    printable(name),
    printable(address ?? '-'),
    printable(appVersion ?? '-'),
    String(weight),
    String(own.length),
    String(own.filter(({ draining }) => draining).length),
    lease,
    leaving ? 'leaving' : '',
  ];
}

/** A row for each draining or waiting shard, and one for all others without an owner. */
function idleRows({ instances, owners }: ShardMap): string[][] {
  const nameOf = namesOf(instances);
  const rows = owners
    .filter(({ draining, waitUntil }) => draining || waitUntil !== null)
    .map(({ shard, lease, next, waitUntil }) => [
      String(shard),
      waitUntil === null ? 'draining' : `waits until ${new Date(waitUntil).toISOString()}: its owners were lost`,
      nameOf(lease),
      nameOf(next),
    ]);
  const free = owners.filter(({ lease, waitUntil }) => lease === null && waitUntil === null);
  if (free.length > 0) rows.push([rangesOf(free), 'without owner', '-', '-']);
  return rows;
}

/** One line for each shard. */
export function showShards({ instances, owners }: ShardMap): string {
  const nameOf = namesOf(instances);
  return table(
    ['SHARD', 'OWNER', 'TOKEN', 'STATE', 'NEXT OWNER'],
    owners.map((owner) => {
      const { shard, lease, token, next } = owner;
      return [String(shard), nameOf(lease), token === null ? '-' : String(token), stateOf(owner), nameOf(next)];
    }),
  );
}

function stateOf({ lease, draining, pinned, waitUntil }: ShardOwner): string {
  if (waitUntil !== null) return 'waiting';
  if (lease === null) return 'without owner';
  return `${draining ? 'draining' : 'owned'}${pinned ? ', moved' : ''}`;
}

function namesOf(instances: readonly ShardInstance[]): (lease: string | null) => string {
  const names = new Map(instances.map(({ lease, name }) => [lease, printable(name)]));
  return (lease) => (lease === null ? '-' : (names.get(lease) ?? lease));
}

/** `0-3,7` */
export function rangesOf(shards: readonly { readonly shard: number }[]): string {
  const ranges: [number, number][] = [];
  for (const { shard } of shards) {
    const last = ranges.at(-1);
    if (last?.[1] === shard - 1) last[1] = shard;
    else ranges.push([shard, shard]);
  }
  return ranges.map(([first, last]) => (first === last ? String(first) : `${first}-${last}`)).join(',');
}

/** Changes from `before` to `map`, in the shape of the HTTP API's events. Null: the whole map. */
export function changesOf(before: ShardMap | null, map: ShardMap): ShardUpdate {
  if (before === null || before.shards !== map.shards) return { ...map, since: null, left: [] };
  const leases = new Set(map.instances.map(({ lease }) => lease));
  const isChanged = <T extends object>(old: T | undefined, now: T): boolean =>
    old !== now && JSON.stringify(old) !== JSON.stringify(now);
  const instances = new Map(before.instances.map((instance) => [instance.lease, instance]));
  return {
    ...map,
    instances: map.instances.filter((instance) => isChanged(instances.get(instance.lease), instance)),
    owners: map.owners.filter((owner) => isChanged(before.owners[owner.shard], owner)),
    since: before.version,
    left: before.instances.map(({ lease }) => lease).filter((lease) => !leases.has(lease)),
  };
}

/** Lines of `VERSION EVENT INSTANCE DETAIL`, with tabs between them. */
export function showChanges(before: ShardMap | null, map: ShardMap): string {
  const { instances, owners, left } = changesOf(before, map);
  const nameOf = namesOf([...(before?.instances ?? []), ...map.instances]);
  const known = new Set(before?.instances.map(({ lease }) => lease));
  const lines: (readonly [string, string, string])[] = [];
  if (map.shards === 0) lines.push(['no such space', '-', '-']);
  if (map.paused !== (before?.paused ?? false)) lines.push([map.paused ? 'paused' : 'resumed', '-', '-']);
  for (const lease of left) lines.push(['left', nameOf(lease), `lease ${lease}`]);
  for (const { lease, address, leaving } of instances) {
    if (!known.has(lease)) lines.push(['joined', nameOf(lease), printable(address ?? `lease ${lease}`)]);
    if (leaving) lines.push(['leaves', nameOf(lease), `lease ${lease}`]);
  }
  const groups = new Map<string, { readonly event: string; readonly owner: string; readonly shards: ShardOwner[] }>();
  for (const owner of owners) {
    const event = owner.lease === null ? 'without owner' : owner.draining ? 'drains' : 'owns';
    const key = `${event} ${owner.lease}`;
    const group = groups.get(key) ?? { event, owner: nameOf(owner.lease), shards: [] };
    group.shards.push(owner);
    groups.set(key, group);
  }
  for (const { event, owner, shards } of groups.values()) lines.push([event, owner, rangesOf(shards)]);
  return lines.map((line) => `${map.version}\t${line.join('\t')}\n`).join('');
}
