/**
 * A read index is not below any commit index that a node had reached when the read was requested
 * (thesis §6.4), because those entries may have been acknowledged. Some node has committed it,
 * because the read would otherwise wait for a further write if the entry is lost.
 */
import { fail } from './world.ts';
import type { Invariant } from './world.ts';

export function readLinearizability(): Invariant {
  const name = 'reads are linearizable';
  const floors = new Map<string, number>();
  return {
    name,
    observe(event, world) {
      if (event.type !== 'readAsked' && event.type !== 'readReleased') return;
      const key = `${event.node.id}:${event.node.starts}:${event.token}`;
      if (event.type === 'readAsked') {
        floors.set(key, world.highestCommit);
        return;
      }
      const floor = floors.get(key);
      if (floor === undefined) fail(name, `${event.node.id} releases read ${event.token}, which it was not asked`);
      floors.delete(key);
      if (event.index > Math.max(world.highestCommit, event.node.status.commit)) {
        fail(name, `${event.node.id} lets a read wait for ${event.index}, which no node has committed`);
      }
      if (event.index < floor) {
        fail(name, `${event.node.id} serves a read at ${event.index}; ${floor} was committed before it was asked`);
      }
    },
  };
}
