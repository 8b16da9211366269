/** Temporary directories that are removed even if a test fails. */
import { randomBytes } from 'node:crypto';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, onTestFinished } from 'vitest';

/**
 * Creates a directory for the running test, which must not be concurrent. It is removed after the
 * `afterEach` hooks, and after what the test passes to `onTestFinished` later.
 */
export function testDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-test-'));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

/**
 * Returns the directory that the tests of a file or `describe` share. Call it above the hooks that
 * use it. It exists only while they and the tests run, so a skipped suite leaves nothing behind.
 */
export function suiteDirectory(): string {
  const directory = join(tmpdir(), `kvorum-test-${randomBytes(4).toString('hex')}`);
  beforeAll(() => mkdirSync(directory, { mode: 0o700 }));
  afterAll(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}
