/** Defects in the responses that the watches of one stream of etcd's API share. */
import { inArea } from '../types.ts';

export const watchResponses = inArea('replica', [
  {
    name: 'watch-gets-events-of-its-neighbour',
    file: 'src/etcd/calls/watch-responses.ts',
    about: 'Two responses share their events only if these are the same objects.',
    find: ' && one.every((event, at) => event === other[at]);',
    replace: ';',
  },
  {
    name: 'shared-events-copied-for-each-watch',
    file: 'src/etcd/codec.ts',
    about: 'A shared list of events is encoded once.',
    find: 'list[ENCODING] ??= encodeField(field!, list);',
    replace: 'list[ENCODING] = encodeField(field!, list);',
  },
]);
