/** Defects in the ownership of buffers that are freed or lent (ADR 0117). */
import { inArea } from '../types.ts';

const PATH = 'src/transport/libp2p/direct-path.ts';

export const buffers = [
  ...inArea('transport', [
    {
      name: 'plaintext-of-a-frame-freed',
      file: PATH,
      about: 'A plaintext is not freed if a frame is a view of it.',
      find: 'if (deliver(part)) isKept = true;',
      replace: 'deliver(part);',
    },
    {
      name: 'chunk-freed-within-a-message',
      file: PATH,
      about: 'A chunk of the socket stays until its last message is complete.',
      find: 'if (!encrypted.decoder.hasPieces) this.#freeChunks();',
      replace: 'this.#freeChunks();',
    },
    {
      name: 'plaintext-in-a-freed-chunk',
      file: PATH,
      about: 'A message is not decrypted into a chunk that will be freed.',
      find: '!isLarge && message instanceof',
      replace: 'message instanceof',
    },
    {
      name: 'libp2p-begins-within-a-frame',
      file: PATH,
      about: 'libp2p gets a header before the rest of a frame.',
      find: 'this.#leaveFrame(muxer);\n      this.#chunks = [];',
      replace: 'this.#chunks = [];',
    },
    {
      name: 'ciphertext-freed-before-its-write',
      file: 'src/transport/libp2p/quiet-noise.ts',
      about: 'A ciphertext belongs to the socket until it is written.',
      find: 'socket.uncork();',
      replace: 'socket.uncork();\n    for (const piece of pieces) freeBuffer(piece);',
    },
  ]),
  ...inArea('storage', [
    {
      name: 'found-record-freed',
      file: 'src/storage/record-queue.ts',
      about: 'A value that a read has returned stays valid after its flush.',
      find: 'this.#owned.delete(this.#first + place);',
      replace: '',
    },
    {
      name: 'checksum-from-another-entry',
      file: 'src/storage/crc32-parts.ts',
      about: 'A checksum is derived only from an entry that holds the value.',
      find: 'part.buffer !== whole.buffer || ',
      replace: '',
    },
    {
      name: 'damaged-entry-looks-torn',
      file: 'src/storage/log-files/log-record.ts',
      about: 'The checksum of a batch covers the bytes that are written, also those of a damaged entry.',
      find: 'writeU32LE(bytes, 8, checksum);',
      replace: `const run = parts[1];
  const isOneEntry = run !== undefined && Buffer.from(run).readUInt32BE(0) === run.length - 4;
  writeU32LE(bytes, 8, isOneEntry ? checksum ^ crc32(run.subarray(8)) ^ readU32LE(run, 4) : checksum);`,
    },
    {
      name: 'stale-header-counts-as-written',
      file: 'src/storage/record-queue.ts',
      about: 'Old bytes of a slab are not taken for the header of a record.',
      find: 'slab[at + valueAt - 1] = 0;',
      replace: 'slab[at + valueAt - 1] = 1;',
    },
  ]),
  ...inArea('replica', [
    {
      name: 'range-of-one-step-cut',
      file: 'src/etcd/long-message.ts',
      about: 'A response of one part is written whole, so that no deadline cuts it.',
      find: 'if (piece === lastList && left === 0) break;',
      replace: '',
    },
  ]),
  ...inArea('machine', [
    {
      name: 'lent-segment-overwritten',
      file: 'src/kv/versions/value-cache.ts',
      about: 'The cache never overwrites a value that it has lent.',
      find: 'return isLent ? null : bytes;',
      replace: 'return bytes;',
    },
  ]),
];
