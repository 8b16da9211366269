/** Tests the log of a node whose reader blocks, disappears or returns. */
import { execFileSync } from 'node:child_process';
import { closeSync, constants, mkdtempSync, openSync, readSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { LogOutput } from '../../cmd/output/log-output.ts';
import { needs } from '../support/needs.ts';

interface Pipe {
  readonly output: LogOutput;
  /** Returns the text that the reader gets when it continues. */
  readonly read: () => string;
  readonly stopReading: () => void;
}

function openPipe(): Pipe {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-log-'));
  const file = path.join(directory, 'pipe');
  execFileSync('mkfifo', [file]);
  const reader = openSync(file, constants.O_RDONLY | constants.O_NONBLOCK);
  const fd = openSync(file, constants.O_WRONLY | constants.O_NONBLOCK);
  rmSync(directory, { recursive: true });
  let isReading = true;
  const stopReading = (): void => {
    if (isReading) closeSync(reader);
    isReading = false;
  };
  onTestFinished(() => {
    stopReading();
    closeSync(fd);
  });
  const buffer = Buffer.alloc(1 << 20);
  return {
    output: new LogOutput({ fd, onDropped: (count) => `${count} dropped\n` }),
    read: () => {
      try {
        return buffer.toString('utf8', 0, readSync(reader, buffer));
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code === 'EAGAIN') return '';
        throw error;
      }
    },
    stopReading,
  };
}

test('a line is written at once', () => {
  const { output, read } = openPipe();
  output.write('one\n');
  output.write('two\n');
  expect(read()).toBe('one\ntwo\n');
});

test('lines wait for a reader that stands still, and are counted when there are too many', async () => {
  const { output, read } = openPipe();
  const lines = Array.from({ length: 3000 }, (_, index) => `${String(index).padStart(999, '.')}\n`);
  for (const line of lines) output.write(line);
  let text = '';
  await expect.poll(() => (text += read()).endsWith('dropped\n'), { interval: 5, timeout: 5000 }).toBe(true);
  const got = text.trimEnd().split('\n');
  const dropped = Number(got.pop()?.split(' ')[0]);
  expect(dropped).toBeGreaterThan(1000);
  expect(got).toEqual(lines.slice(0, lines.length - dropped).map((line) => line.trimEnd()));
  output.write('later\n');
  expect(read()).toBe('later\n');
});

test('a reader that has gone is no failure', () => {
  const { output, stopReading } = openPipe();
  stopReading();
  for (const line of ['one\n', 'two\n', 'three\n']) output.write(line);
});

test('a full disk is no failure, and the missing lines are counted', needs('linux'), () => {
  const full = openSync('/dev/full', 'w');
  onTestFinished(() => closeSync(full));
  const told: number[] = [];
  const output = new LogOutput({
    fd: full,
    onDropped: (count) => {
      told.push(count);
      return `${count} dropped\n`;
    },
  });
  for (const line of ['one\n', 'two\n', 'three\n']) output.write(line);
  expect(told).toEqual([1, 2]);
});
