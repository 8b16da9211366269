/** Defects in the limit of the heap: its checks in the state, and its choice by the leader. */
import { inArea } from '../types.ts';

const inState = inArea('machine', [
  {
    name: 'new-keys-take-the-reserve',
    file: 'src/kv/heap-room.ts',
    about: 'New keys stop below the limit.',
    find: 'const NEW_KEYS_PART = 0.95;',
    replace: 'const NEW_KEYS_PART = 1;',
  },
  {
    name: 'full-store-refuses-overwrites',
    file: 'src/kv/heap-room.ts',
    about: 'A write that does not add to the present keys always fits.',
    find: 'if (growth <= 0) return true;',
    replace: '',
  },
  {
    name: 'exchange-gets-no-reserve',
    file: 'src/kv/heap-room.ts',
    about: 'A transaction that deletes as many keys as it creates may use the reserve.',
    find: 'created.length <= deleted.size || ',
    replace: '',
  },
  {
    name: 'open-runs-get-no-reserve',
    file: 'src/kv/heap-room.ts',
    about: 'The owner of a run may use the reserve.',
    find: 'return isOfOwner || compare',
    replace: 'return compare',
  },
  {
    name: 'new-runs-get-the-reserve',
    file: 'src/kv/heap-room.ts',
    about: 'Only a run whose record exists may use the reserve.',
    find: 'liveHeapOf(this.#parts.index.find(key)) > 0',
    replace: 'true',
  },
  {
    name: 'all-owners-get-the-reserve',
    file: 'src/kv/heap-room.ts',
    about: 'Only the keys of a service may use the reserve.',
    find: 'key.includes(OF_SERVICE)',
    replace: 'key !== OF_SERVICE',
  },
  {
    name: 'small-deletion-refused',
    file: 'src/kv/heap-room.ts',
    about: 'A deletion of up to 10,000 keys always works.',
    find: 'if (count <= SMALL_DELETION_KEYS) return true;',
    replace: '',
  },
  {
    name: 'large-deletion-always-taken',
    file: 'src/kv/heap-room.ts',
    about: 'A large deletion must fit.',
    find: 'return leftBytes >= 0;',
    replace: 'return true;',
  },
  {
    name: 'tables-have-no-allowance',
    file: 'src/kv/heap-room.ts',
    about: 'Sessions and leases work in a full store.',
    find: ' || ownBytes < ALLOWANCE_PART * this.limitBytes',
    replace: '',
  },
  {
    name: 'end-of-a-lease-has-no-room',
    file: 'src/kv/lease-keys.ts',
    about: 'The memory for the end of the largest lease stays free.',
    find: 'endBytes - SMALL_END_BYTES);',
    replace: '0 * endBytes);',
  },
  {
    name: 'etcd-writes-pass-the-limit',
    file: 'src/kv/store.ts',
    about: 'Each kind of command is checked.',
    find: 'this.#refusalByHeap({ puts, deletions })',
    replace: 'this.#refusalByHeap({ puts: [], deletions })',
  },
  {
    name: 'history-makes-no-room',
    file: 'src/machine/machine.ts',
    about: 'History gives way to the present keys.',
    find: 'if (this.kv.heap.isExceeded) yield*',
    replace: 'if (heapBytes < 0) yield*',
  },
  {
    name: 'restart-forgets-the-limit',
    file: 'src/machine/machine.ts',
    about: 'The limit is part of the stored state.',
    find: 'meta.heapLimitBytes ?? 0;',
    replace: '0;',
  },
  {
    name: 'restore-deletes-all-leases-at-once',
    file: 'src/machine/coordinator.ts',
    about: 'A restore deletes the keys of leases in parts.',
    find: 'if (keys >= SMALL_DELETION_KEYS) {',
    replace: 'if (keys < 0) {',
  },
  {
    name: 'idempotency-keys-do-not-grow',
    file: 'src/kv/dedup-table.ts',
    about: 'The table of idempotency keys grows with the heap.',
    find: 'const HEAP_PART = 1 / 4;',
    replace: 'const HEAP_PART = 0;',
  },
]);

const inNode = inArea('replica', [
  {
    name: 'absent-member-raises-the-limit',
    file: 'src/node/replica/heap-plan.ts',
    about: 'The limit rises only if all heaps are known.',
    find: 'known.length === heaps.length ?',
    replace: 'known.length > 0 ?',
  },
  {
    name: 'stopped-member-lowers-the-limit',
    file: 'src/node/replica/heap-plan.ts',
    about: 'A member that cannot hold the state does not lower the limit.',
    find: 'capacityOf(heap) >= stateBytes',
    replace: 'heap >= 0 * stateBytes',
  },
  {
    name: 'limit-below-its-feature-level',
    file: 'src/node/api/heap-keeper.ts',
    about: 'Below level 9, members only warn.',
    find: 'machine.featureLevel < HEAP_LIMIT_FEATURE_LEVEL',
    replace: 'machine.featureLevel < HEAP_LIMIT_FEATURE_LEVEL - 1',
  },
  {
    name: 'small-newcomer-admitted',
    file: 'src/node/membership/join-server.ts',
    about: 'A newcomer whose heap cannot hold the state is refused.',
    find: "role !== 'agent' && stateBytes >",
    replace: "role === 'agent' && stateBytes >",
  },
  {
    name: 'small-heap-loads-all',
    file: 'src/node/replica/load-machine.ts',
    about: 'A member whose stored state does not fit says what it needs.',
    find: '? capacityOf(heapBytes) :',
    replace: '? 2 ** 20 * capacityOf(heapBytes) :',
  },
  {
    name: 'small-heap-follows-the-log',
    file: 'src/node/api/heap-keeper.ts',
    about: 'A member stops before the log fills its heap.',
    find: 'limitBytes > limitFor(heapBytes) &&',
    replace: 'limitBytes < 0 &&',
  },
]);

export const heap = [...inState, ...inNode];
