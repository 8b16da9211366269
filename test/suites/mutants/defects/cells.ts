/** Seeded defects of the kit on cells. */
import { inArea } from '../types.ts';

export const cells = inArea('kit', [
  {
    name: 'instance-uses-wrong-cell',
    file: 'src/kit/service-parts.ts',
    about: 'An instance stores a run or an event in the cell of its shard, where the owner looks for it.',
    find: 'cells[cellOfKey(key, cells.length)]!',
    replace: 'cells[cellOfKey(key, 1)]!',
  },
  {
    name: 'cells-grant-the-same-shards',
    file: 'src/kit/cells/cell-shard.ts',
    about: 'Each cell grants other shards of the service, so that a key has one owner.',
    find: 'number: number * count + index,',
    replace: 'number: number * count + 0 * index,',
  },
  {
    name: 'cells-share-an-outbox',
    file: 'src/kit/cells/cell-place.ts',
    about: 'The relay of a cell publishes only the rows of that cell.',
    find: '`${service}#${cell.index}/${cell.count}`',
    replace: '`${service}#0/${cell.count}`',
  },
]);
