/** A part of the store is one engine with its write queue and its reclaimer. */
import type { ChainLink } from './chain.ts';
import type { BatchEngine, Engine } from './engine.ts';
import { Reclaimer } from './reclaimer.ts';
import { WriteQueue } from './write-queue.ts';

export interface StorePart<E extends BatchEngine = Engine> {
  readonly engine: E;
  readonly queue: WriteQueue;
  readonly reclaimer: Reclaimer;
}

/** `link`: the last batch that the engine has. */
export function makePart<E extends BatchEngine>(engine: E, link: ChainLink | null, syncsAll = false): StorePart<E> {
  const queue = new WriteQueue(engine, link, { syncsAll });
  const reclaimer = new Reclaimer(engine, queue);
  queue.setBackground(reclaimer);
  return { engine, queue, reclaimer };
}

/**
 * Returns the part of a spare database, which takes only the records of one snapshot, in key order.
 * Its batches have no chain record. With that first of all keys, each table of LevelDB would
 * overlap all earlier ones, and be compacted with them (ADR 0094).
 *
 * Invariant: no start reads a write-ahead file with such a batch. A spare database is flushed
 * before it is installed, and loses its write-ahead files before it is resumed. It has no
 * background work, which would write after the flush.
 */
export function makeSparePart(engine: Engine): StorePart {
  const queue = new WriteQueue(engine, null, { syncsAll: true, writesChain: false });
  return { engine, queue, reclaimer: new Reclaimer(engine, queue) };
}

/** Waits for the committed batches, and closes the engine. */
export async function closePart({ queue, reclaimer, engine }: StorePart<BatchEngine>): Promise<void> {
  await queue.close();
  await reclaimer.close();
  await engine.close();
}
