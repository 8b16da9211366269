/** Reads and writes test/durations.txt, and orders and divides the test files by it. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { BaseSequencer, type Reporter, type TestModule, type TestSpecification } from 'vitest/node';

const ROOT = join(import.meta.dirname, '../..');
const TABLE = join(ROOT, 'test/durations.txt');
/** Duration from which a file is listed, and the estimate for a file that is not. */
const LISTED_SECONDS = 5;
const UNLISTED_SECONDS = 2;

interface Row {
  readonly seconds: number;
  readonly mode: string;
}

const lines = readFileSync(TABLE, 'utf8').trimEnd().split(/\r?\n/u);
const isComment = (line: string): boolean => line.startsWith('#');

export const DURATIONS: ReadonlyMap<string, Row> = new Map(lines.filter((line) => !isComment(line)).map(parseRow));

/** Throws for an unknown mode, which would take the file out of all runs. */
function parseRow(line: string): [file: string, row: Row] {
  const [, seconds, mode, file] = /^ *(\d+) +(quick|rest|nightly|dht) +(\S+) *$/u.exec(line) ?? [];
  if (file === undefined) throw new Error(`test/durations.txt: expected seconds, mode and file in "${line}"`);
  return [file, { seconds: Number(seconds), mode: mode! }];
}

/** Whether the name of the file promises a short test without real nodes or processes. */
function isPlain(file: string): boolean {
  return !/^test\/(?:sim|suites\/fuzz|integration)\/|\.(?:slow|cluster|process)\.test\.ts$/u.test(file);
}

export function modeOf(file: string): string {
  return DURATIONS.get(file)?.mode ?? (isPlain(file) ? 'quick' : 'rest');
}

const fileOf = (moduleId: string): string => relative(ROOT, moduleId).replaceAll('\\', '/');
const secondsOf = ({ moduleId }: TestSpecification): number =>
  DURATIONS.get(fileOf(moduleId))?.seconds ?? UNLISTED_SECONDS;

export class DurationSequencer extends BaseSequencer {
  /** Gives the longest remaining file to the shortest part. All parts divide alike. */
  override shard(files: TestSpecification[]): Promise<TestSpecification[]> {
    const { shard } = this.ctx.config;
    const parts = Array.from({ length: shard!.count }, () => ({ seconds: 0, files: [] as TestSpecification[] }));
    // A file that runs alone takes the time of three workers.
    const costOf = (file: TestSpecification): number => secondsOf(file) * (file.project.name === 'alone' ? 3 : 1);
    for (const file of files.toSorted((a, b) => costOf(b) - costOf(a) || (a.moduleId < b.moduleId ? -1 : 1))) {
      const shortest = parts.reduce((best, part) => (part.seconds < best.seconds ? part : best));
      shortest.files.push(file);
      shortest.seconds += costOf(file);
    }
    return Promise.resolve(parts[shard!.index - 1]!.files);
  }

  /** A long file at the end of a project would leave the other workers idle. */
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const projects = [...new Set((await super.sort(files)).map(({ project }) => project))];
    const rankOf = ({ project }: TestSpecification): number => projects.indexOf(project);
    return files.toSorted((a, b) => rankOf(a) - rankOf(b) || secondsOf(b) - secondsOf(a));
  }
}

export class DurationRecorder implements Reporter {
  onTestRunEnd(modules: readonly TestModule[]): void {
    if (process.env['KVORUM_TEST_DURATIONS'] !== '1') return;
    const rows = new Map(DURATIONS);
    for (const module of modules.filter((each) => each.state() === 'passed')) {
      const [file, { collectDuration, duration }] = [fileOf(module.moduleId), module.diagnostic()];
      const seconds = Math.ceil((collectDuration + duration) / 1000);
      if (rows.has(file) || seconds >= LISTED_SECONDS) rows.set(file, { seconds, mode: modeOf(file) });
    }
    const table = [...rows]
      .toSorted(([a], [b]) => (a < b ? -1 : 1))
      .map(([file, { seconds, mode }]) => `${String(seconds).padStart(4)} ${mode.padEnd(10)} ${file}`);
    writeFileSync(TABLE, `${[...lines.filter(isComment), ...table].join('\n')}\n`);
  }
}
