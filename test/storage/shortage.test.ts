import { expect, test, vi } from 'vitest';
import { KvorumError } from '../../src/errors.ts';
import { KIND } from '../../src/storage/keys.ts';
import { MemoryDisk, openMemoryStore } from '../../src/storage/memory/memory-store.ts';
import { isShortage, MAX_SHORTAGE_MS, readErrorOf, ShortageGuard } from '../../src/storage/shortage.ts';
import { bytes, commit, entry, settled } from './harness.ts';
import { fakeNodeTimers } from '../support/fake-timers.ts';

const systemError = (code: string): Error => Object.assign(new Error(code), { code });

test.each([
  [systemError('EMFILE'), 'ERR_OVERLOADED'],
  [systemError('ENFILE'), 'ERR_OVERLOADED'],
  [systemError('ENOMEM'), 'ERR_OVERLOADED'],
  [new RangeError('Array buffer allocation failed'), 'ERR_OVERLOADED'],
  [new Error('IO error: db/000005.ldb: Too many open files in system'), 'ERR_OVERLOADED'],
  [new Error('IO error: db/000005.ldb: No file descriptors available'), 'ERR_OVERLOADED'],
  [new Error('IO error: db/000005.ldb: Cannot allocate memory'), 'ERR_OVERLOADED'],
  [new Error('IO error: Out of memory/000005.ldb: Input/output error'), 'ERR_CORRUPT'],
  [systemError('EIO'), 'ERR_CORRUPT'],
  [systemError('ENOENT'), 'ERR_CORRUPT'],
])('a read that fails with %s is %s', (cause, code) => {
  const error = readErrorOf('a file', cause);

  expect([error.code, isShortage(error)]).toEqual([code, code === 'ERR_OVERLOADED']);
});

test('a store that a shortage has poisoned is no passing shortage', () => {
  const cause = new Error('IO error: db/000005.ldb: Too many open files');

  expect(isShortage(new KvorumError('ERR_STORE_POISONED', cause.message, { cause }))).toBe(false);
});

test('a write gives up a shortage that lasts, after one log line and a bounded number of attempts', async () => {
  fakeNodeTimers('setTimeout');
  const log = vi.fn<(line: string) => void>();
  const open = vi.fn<() => Promise<void>>().mockRejectedValue(systemError('EMFILE'));
  let failure: unknown = null;
  new ShortageGuard(log).outlast(open).catch((error: unknown) => (failure = error));

  await vi.advanceTimersByTimeAsync(MAX_SHORTAGE_MS - 1);
  expect(failure).toBeNull();
  await vi.advanceTimersByTimeAsync(1000);
  expect(failure).toMatchObject({ code: 'EMFILE' });
  expect(log).toHaveBeenCalledOnce();
  expect(open.mock.calls.length).toBeLessThan(300);
});

test.each([
  ['a full disk', 'ENOSPC', true],
  ['a shortage that may have left a part of it', 'ENOMEM', false],
])('a write is not repeated after %s', async (_, code, isUnwritten) => {
  const open = vi.fn<() => Promise<void>>().mockRejectedValue(systemError(code));

  await expect(new ShortageGuard().outlast(open, () => isUnwritten)).rejects.toMatchObject({ code });
  expect(open).toHaveBeenCalledOnce();
});

test('a new log file begins even if the entries that it would repeat cannot be read', async () => {
  const disk = new MemoryDisk({ hasLogFiles: true });
  const store = await openMemoryStore({ disk });
  const { log } = store;
  const append = (index: number, length: number): Promise<unknown> => {
    log.append([{ ...entry(index, 1), data: new Uint8Array(length) }]);
    return commit(store);
  };
  const read = vi.spyOn(disk.logFiles!, 'read').mockImplementation(() => {
    throw systemError('EMFILE');
  });

  await append(1, 10);
  for (let round = 0; round < 3; round++) {
    store.node.set('filler', new Uint8Array(70_000));
    await commit(store);
  }
  await append(2, 10);

  expect(read).toHaveBeenCalled();
  expect((await store.crash()).log.entries(1, 3, Infinity)).toHaveLength(2);
});

test('the records of a dropped snapshot are deleted after the shortage that has hidden them', async () => {
  const disk = new MemoryDisk();
  const engine = disk.engine();
  const store = await openMemoryStore({ disk: Object.assign(disk, { engine: () => engine }) });
  const receiver = await store.state.receiveSnapshot({ source: '2:1', index: 9, term: 2 });
  await receiver.write([{ key: bytes('key'), value: bytes('new') }]);
  const close = vi.fn<() => Promise<void>>().mockResolvedValue();
  const next = (): Promise<never> => Promise.reject(readErrorOf('a table', systemError('EMFILE')));
  vi.spyOn(engine, 'iterate').mockReturnValueOnce({ next, close, seek: () => undefined });

  receiver.discard();
  await vi.waitFor(() => expect(close).toHaveBeenCalled());
  await commit(store);
  await settled(store);

  expect(disk.keys().filter(([kind]) => kind === KIND.state)).toEqual([]);
});

test.each([
  'IO error: /data/db/000005.ldb: Permission denied',
  "EACCES: permission denied, open '/data/db/00000001.val'",
])('a missing permission is no damage, since a repair would delete the file: %s', (message) => {
  expect(readErrorOf('a file', new Error(message)).code).toBe('ERR_CONFIG');
});
