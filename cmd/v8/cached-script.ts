/**
 * Loads a CommonJS script with a code cache of V8 that is created after the script has run. The
 * compile cache of Node.js is created before, so it lacks all functions but the outermost ones.
 *
 * A cache file is `V8's data · crc32 u32`. V8 checks its own version and flags, but of the source
 * only the length, and of the data nothing. So the checksum covers both source and data.
 */
import { createRequire } from 'node:module';

// `import` would evaluate all lazy exports of these modules, and so load further modules.
const { readFileSync, renameSync, rm, writeFileSync } = process.getBuiltinModule('node:fs');
const path = process.getBuiltinModule('node:path');
const { Script } = process.getBuiltinModule('node:vm');
const { crc32 } = process.getBuiltinModule('node:zlib');

const CHECKSUM_BYTES = 4;

export interface CachedScript {
  readonly exports: unknown;
  /** V8 has accepted the cache. */
  readonly isCached: boolean;
  /** Writes the functions that have run so far into the cache, unless there is a valid one. */
  readonly saveCache: () => void;
}

/**
 * Runs a script of ASCII text, which is a function expression with the parameters of a CommonJS
 * module. Only this user may be able to write to `folder`, because the cache is executed. Without a
 * folder there is no cache.
 */
export function loadCachedScript(file: string, folder: string | null): CachedScript {
  const source = readFileSync(file);
  const sourceChecksum = crc32(source);
  // One file for each installation and version of Node.js, which an upgrade of Kvorum overwrites.
  const name = `start-${process.version}-${process.arch}-${crc32(file).toString(16)}`;
  const cacheFile = folder === null ? null : path.join(folder, name);
  const cachedData = cacheFile === null ? undefined : readCache(cacheFile, sourceChecksum);
  const script = new Script(source.toString('latin1'), { filename: file, ...(cachedData && { cachedData }) });
  const isCached = script.cachedDataRejected === false;

  const module = { exports: {}, loaded: true };
  const require = createRequire(file);
  // Parts that are loaded later require the script, which must not run twice.
  require.cache[file] = module as NodeJS.Module;
  const run = script.runInThisContext() as (...parameters: unknown[]) => void;
  run(module.exports, require, module, file, path.dirname(file));

  return {
    exports: module.exports,
    isCached,
    saveCache: () => {
      if (cacheFile !== null && !isCached) writeCache(cacheFile, sourceChecksum, script.createCachedData());
    },
  };
}

/** Returns undefined if the cache is missing, damaged or of another source. */
function readCache(file: string, sourceChecksum: number): Buffer | undefined {
  let bytes: Buffer;
  try {
    bytes = readFileSync(file);
  } catch {
    return undefined; // The first start creates the cache.
  }
  const data = bytes.subarray(0, -CHECKSUM_BYTES);
  return data.length > 0 && bytes.readUInt32LE(data.length) === crc32(data, sourceChecksum) ? data : undefined;
}

function writeCache(file: string, sourceChecksum: number, data: Buffer): void {
  const checksum = Buffer.alloc(CHECKSUM_BYTES);
  checksum.writeUInt32LE(crc32(data, sourceChecksum));
  // The nodes of a cluster on one machine get ready, and write, at the same moment.
  const temporary = `${file}.${process.pid}`;
  try {
    writeFileSync(temporary, Buffer.concat([data, checksum]), { mode: 0o600 });
    renameSync(temporary, file);
  } catch {
    // The disk may be full. Without a cache, a node only starts more slowly.
    rm(temporary, () => undefined);
  }
}
