/** Tests that the commands and the sections that messages and alerts name exist. */
import { existsSync } from 'node:fs';
import path from 'node:path';

import type { Command, CommanderError } from 'commander';
import { expect, test } from 'vitest';

import { buildProgram } from '../../cmd/program.ts';
import { commandsIn, DOCTOR, messagesIn, wordsOf } from './advice.ts';
import { readPage, ROOT } from '../support/pages.ts';

const ALERTS = ['ops/prometheus/alerts.yml'];
const ALL = ['{src,cmd,console}/**/*.{ts,tsx}', 'ops/{kubernetes,systemd,helm/*/templates}/*', ...ALERTS];

function disarm(command: Command): Command {
  command.configureOutput({ writeOut: () => undefined, writeErr: () => undefined });
  if (command.commands.length === 0) command.action(() => undefined);
  for (const below of command.commands) disarm(below);
  return command;
}

const program = disarm(
  buildProgram({ environment: {}, workingDirectory: '/', knownKeys: new Set(), rawArguments: () => [] }),
);

/** Returns the error of the command line; null for none. `mayBeName`: arguments may be missing. */
function errorOf(args: string, mayBeName: boolean): string | null {
  try {
    program.parse(wordsOf(args), { from: 'user' });
    return null;
  } catch (error) {
    const { code, exitCode, message } = error as CommanderError;
    const isName = code === 'commander.missingArgument' || code === 'commander.help';
    return exitCode === 0 || (mayBeName && isName) ? null : message;
  }
}

function wrongCommands(patterns: readonly string[], mayBeName: boolean): string[] {
  const commands = messagesIn(patterns).flatMap(({ file, text }) =>
    commandsIn(text, 'x').map((args) => ({ file, args })),
  );
  expect(commands.length).toBeGreaterThan(10);
  return commands.flatMap(({ file, args }) => {
    const error = errorOf(args.split(' | ')[0]!, mayBeName);
    return error === null ? [] : [`${file}: kvorum ${args}: ${error}`];
  });
}

test('each command in a message has a name and options that exist', () => {
  expect(wrongCommands(ALL, true)).toEqual([]);
});

test('each command that doctor or an alert advises has all its arguments', () => {
  expect(wrongCommands([...DOCTOR, ...ALERTS], false)).toEqual([]);
});

test.each(['member demote', 'member dismiss n3', 'doctor --deeper', 'snapshot confirm now'])(
  'kvorum %s is found',
  (args) => {
    expect(errorOf(args, false)).not.toBeNull();
  },
);

test('each page that a message or an alert names exists', () => {
  const named = messagesIn(ALL).flatMap(({ text }) => text.match(/\bdocs\/[\w/-]+\.md/gu) ?? []);
  expect(named.length).toBeGreaterThan(10);
  expect(named.filter((page) => !existsSync(path.join(ROOT, page)))).toEqual([]);
});

test('each section that a message names is on its page', () => {
  const named = messagesIn(ALL).flatMap(({ file, text }) =>
    [
      ...text.matchAll(/manual\(\s*'([^']+)',\s*'([^']+)'/gu),
      ...text.matchAll(/"([^"$]+)" in docs\/([\w/-]+\.md)/gu),
    ].map(([, section = '', page = '']) => ({ file, section, page: `docs/${page}` })),
  );
  expect(named.length).toBeGreaterThan(10);
  const exists = (section: string, page: string): boolean =>
    existsSync(path.join(ROOT, page)) && readPage(page).includes(`# ${section}\n`);
  expect(named.filter(({ section, page }) => !exists(section, page))).toEqual([]);
});
