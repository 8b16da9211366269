/** A part of the store is one engine with its write queue and its reclaimer. */
import type { ChainLink } from './chain.ts';
import type { Engine } from './engine.ts';
import { Reclaimer } from './reclaimer.ts';
import { WriteQueue } from './write-queue.ts';

export interface StorePart {
  readonly engine: Engine;
  readonly queue: WriteQueue;
  readonly reclaimer: Reclaimer;
}

/** `link`: the last batch that the engine has. */
export function makePart(engine: Engine, link: ChainLink | null, syncsAll = false): StorePart {
  const queue = new WriteQueue(engine, link, { syncsAll });
  const reclaimer = new Reclaimer(engine, queue);
  queue.setBackground(reclaimer);
  return { engine, queue, reclaimer };
}

/** Waits for the committed batches, and closes the engine. */
export async function closePart({ queue, reclaimer, engine }: StorePart): Promise<void> {
  await queue.close();
  await reclaimer.close();
  await engine.close();
}
