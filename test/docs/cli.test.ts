/** Compares the pages with the declarations from which the help of the command line is made. */
import { expect, test } from 'vitest';

import { CONFIG_OPTION, type AnyCommand } from '../../cmd/command.ts';
import { COMMANDS } from '../../cmd/commands.ts';
import { start } from '../../cmd/commands/start.ts';
import type { Options } from '../../cmd/parsing/options.ts';
import { codeIn, PAGES, readPage } from '../support/pages.ts';

const flagsIn = (text: string): string[] => text.match(/(?<![\w-])--[a-z][a-z-]*/gu) ?? [];

const flagsOf = (options: Options): string[] => Object.values(options).flatMap(({ flags }) => flagsIn(flags));

/** Commands by their words, such as `put` and `lease grant`. */
const commands = new Map<string, AnyCommand>(
  COMMANDS.flatMap((section) => section.commands).flatMap((entry) =>
    'commands' in entry
      ? entry.commands.map((command) => [`${entry.name} ${command.name}`, command] as const)
      : [[entry.name, entry] as const],
  ),
);

const GENERAL_FLAGS = ['--help', '--version', ...flagsOf(CONFIG_OPTION)];

test('docs/api/cli.md has a section for every command, with its options', () => {
  const sections = readPage('docs/api/cli.md').split(/^#+ /mu);
  const shared = sections.find((section) => section.startsWith('Connection options\n'))!;
  const missing = [...commands].flatMap(([words, command]) => {
    const own = sections.find((section) => section.startsWith(`kvorum ${words}\n`));
    if (own === undefined) return [words];
    const text = command === start ? readPage('docs/api/configuration.md') : own;
    const listed = flagsIn(text.includes('#connection-options') ? text + shared : text);
    return flagsOf(command.options).flatMap((flag) => (listed.includes(flag) ? [] : `${words} ${flag}`));
  });
  expect(missing).toEqual([]);
});

test.each(['docs/reference/command-line.md', 'docs/reference/configuration.md'])(
  '%s names only options that exist',
  (page) => {
    const declared = new Set([...GENERAL_FLAGS, ...[...commands.values()].flatMap(({ options }) => flagsOf(options))]);
    expect(flagsIn(readPage(page)).filter((flag) => !declared.has(flag))).toEqual([]);
  },
);

/** Arguments of each call of `kvorum` in code, up to the next program or the end of the line. */
function callsIn(markdown: string): string[] {
  const parts = markdown.split(/^ *```.*$/mu);
  const code = parts.flatMap((part, index) =>
    index % 2 === 0 ? codeIn(part.replaceAll('\n', ' ')) : part.replaceAll('\\\n', ' ').split('\n'),
  );
  const call = /(?:^\s*|[$|;&] |\(|npx |-- )kvorum ([a-z].*?)(?= -- |[|;&#)`']|$)/gu;
  return code.flatMap((line) => Array.from(line.matchAll(call), ([, args = '']) => args));
}

function isDeclared(args: string): boolean {
  const [name = '', subcommand = ''] = args.split(/ +/u);
  if (name === 'help') return true;
  const command = commands.get(name) ?? commands.get(`${name} ${subcommand}`);
  // A page may name a group without one of its commands.
  if (command === undefined) return [...commands.keys()].some((words) => words.startsWith(`${args} `));
  const declared = [...GENERAL_FLAGS, ...flagsOf(command.options)];
  return flagsIn(args).every((flag) => declared.includes(flag));
}

test('every call of kvorum on a page has a command and options that exist', () => {
  const calls = PAGES.flatMap((page) => callsIn(readPage(page)).map((args) => ({ page, args })));
  expect(calls.length).toBeGreaterThan(200);
  expect(calls.filter(({ args }) => !isDeclared(args))).toEqual([]);
});
