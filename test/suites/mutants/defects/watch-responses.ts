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
    name: 'frame-length-lacks-shared-events',
    file: 'src/etcd/grpc/grpc-call.ts',
    about: 'The length of a gRPC message includes its shared part.',
    find: 'withLength(parts[0]!, length);',
    replace: 'withLength(parts[0]!, Math.min(length, parts[0]!.length - FRAME_HEAD_BYTES));',
  },
]);
