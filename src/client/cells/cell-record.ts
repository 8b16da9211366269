/** The cell record: a reserved key that tells each cluster its place in a set of cells. */
import { KvorumError } from '../../errors.ts';
import { MAX_CELLS } from './cell-list.ts';

export const CELL_KEY = '_kvorum/cell';

/** From this feature level on, nodes protect the record, and let every caller read it. */
export const CELLS_FEATURE_LEVEL = 5;

export interface CellRecord {
  /** Id of the set. */
  readonly set: string;
  /** Index of this cell, from 0. */
  readonly index: number;
  /** Number of cells in the set. */
  readonly count: number;
  /**
   * Ids of the clusters that the set was made of, by index. They let a second `init` complete an
   * interrupted one. A cell that was restored from a snapshot has another id.
   */
  readonly clusters: readonly string[];
}

/** Throws ERR_CONFIG, which names `source`, for a value that is no record. */
export function parseCellRecord(value: string, source: string): CellRecord {
  const { set, index, count, clusters } = fieldsOf(value);
  if (typeof set === 'string' && isBelow(count, MAX_CELLS + 1) && isBelow(index, count) && Array.isArray(clusters)) {
    return { set, index, count, clusters: clusters.map(String) };
  }
  const message = `${source} has no valid cell record at ${CELL_KEY}: remove the key with \`kvorum cells forget\``;
  throw new KvorumError('ERR_CONFIG', message, { details: { endpoint: source } });
}

function fieldsOf(value: string): Readonly<Record<string, unknown>> {
  try {
    return { ...(JSON.parse(value) as object) };
  } catch {
    return {};
  }
}

function isBelow(value: unknown, limit: number): value is number {
  return typeof value === 'number' && Number.isInteger(value) && value >= 0 && value < limit;
}
