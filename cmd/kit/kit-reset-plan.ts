/** Resets a service or a topic in the only cluster, or in all cells. */
import type { Client } from '../../src/client/index.ts';
import { KvorumError } from '../../src/errors.ts';
import { performReset, planReset } from '../../src/kit/tools.ts';
import type { ResetPlan } from '../../src/kit/tools.ts';
import type { KitCells } from './kit-cells.ts';

export interface CellReset {
  /** All that the reset deletes in any cell. */
  readonly plan: Omit<ResetPlan, 'guards'>;
  /** Resolves with the number of deleted keys. */
  readonly perform: () => Promise<number>;
}

/** Rejects if a cell does not answer, if instances run, or if no cell knows the name. */
export async function planCellReset(cells: KitCells, name: string, only?: 'service' | 'topic'): Promise<CellReset> {
  const plans = new Map<Client, ResetPlan>();
  const unknown = await cells.read(async (client) => {
    try {
      plans.set(client, await planReset(client, name, only));
      return null;
    } catch (error) {
      // A topic may have no event in this cell, or an interrupted reset has emptied the cell.
      if (KvorumError.is(error, 'ERR_NOT_FOUND')) return error;
      throw error;
    }
  });
  if (plans.size === 0) throw unknown[0]!;
  const services = [...plans.values()].flatMap(({ service }) => service ?? []);
  const topics = [...plans.values()].flatMap(({ topic }) => topic ?? []);
  const service = {
    subscribes: union(services.map(({ subscribes }) => subscribes)),
    publishes: union(services.map(({ publishes }) => publishes)),
  };
  const topic = {
    publisher: topics.find(({ publisher }) => publisher !== null)?.publisher ?? null,
    subscribers: union(topics.map(({ subscribers }) => subscribers)),
  };
  const performIn = async (client: Client): Promise<number> => {
    const plan = plans.get(client);
    return plan === undefined ? 0 : await performReset(client, plan);
  };
  return {
    plan: { name, service: services.length === 0 ? null : service, topic: topics.length === 0 ? null : topic },
    perform: async () => {
      // The home cell is first: only its guards see the declaration of an instance that starts.
      let home: Promise<number> | undefined;
      const counts = await cells.change(async (client) => {
        const deleted = await (home ??= performIn(cells.all[0]!));
        return client === cells.all[0] ? deleted : await performIn(client);
      });
      return counts.reduce((sum, count) => sum + count);
    },
  };
}

function union(lists: readonly (readonly string[])[]): string[] {
  return [...new Set(lists.flat())];
}
