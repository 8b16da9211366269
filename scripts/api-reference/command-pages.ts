/** Makes the pages of the commands and of a node's options, from the texts of `kvorum help`. */
import type { AnyCommand, CommandGroup } from '../../cmd/command.ts';
import { COMMANDS } from '../../cmd/commands.ts';
import { start } from '../../cmd/commands/start.ts';
import { CLIENT_OPTIONS } from '../../cmd/requests/connection.ts';
import { environmentName, type Option, type Options } from '../../cmd/parsing/options.ts';
import { anchorOf, capitalized, codeBlock, compactTable, generatedPage } from './markdown.ts';
import { helpProse, linkTo, prose, table } from './markdown.ts';

const SOURCE = 'the help texts in cmd/';
const SHARED = 'Connection options';
const SHARED_OPTIONS = new Set<unknown>(Object.values(CLIENT_OPTIONS));

type Entry = AnyCommand | CommandGroup;
type KeyedOption = readonly [key: string, option: Option<unknown>];

export function cliPage(): string {
  const entries = COMMANDS.flatMap(({ commands }) => commands);
  return generatedPage(SOURCE, [
    '# Commands',
    prose(
      'Every command of `kvorum`, with its options and examples. `kvorum help COMMAND` prints the same ' +
        'texts. [The command line](../reference/command-line.md) explains exit codes, retries and signals.',
    ),
    ...COMMANDS.map(({ heading, commands }) => table([heading.replace(':', ''), 'effect'], commands.map(indexRow))),
    `## ${SHARED}`,
    prose(
      'The commands that call a cluster share these options. An option with a variable can also be a key ' +
        'of the config file: see [configuration](../reference/configuration.md#sources).',
    ),
    optionTable(Object.entries(CLIENT_OPTIONS)),
    ...entries.flatMap((entry) => ('commands' in entry ? groupBlocks(entry) : commandBlocks(entry, '##', 'kvorum'))),
  ]);
}

export function configurationPage(): string {
  const all = Object.entries(start.options as Options);
  const groupOf = ([, { group = 'Node:' }]: KeyedOption): string => group;
  const sections = Array.from(new Set(all.map(groupOf)), (group) => {
    const options = all.filter((option) => groupOf(option) === group);
    const [, title = '', remark] = /^(.*?)(?: \((.*)\))?:$/u.exec(group)!;
    return { title, remark: remark === undefined ? '' : `Set these ${remark}.`, options };
  });
  return generatedPage(SOURCE, [
    '# Options of a node',
    prose(
      'Every option of `kvorum start`. In the config file, the key of an option is its name in camel case: ' +
        '`--data-dir` is `dataDir`. [Configuration](../reference/configuration.md) explains the sources and the forms ' +
        'of values. An embedded node takes [`NodeOptions`](node.md#nodeoptions).',
    ),
    prose(`Topics: ${sections.map(({ title }) => linkTo(title)).join(', ')}.`),
    ...sections.flatMap(({ title, remark, options }) => [`## ${title}`, remark, optionTable(options)]),
  ]);
}

function indexRow({ name, summary }: Entry): string[] {
  return [linkTo(`kvorum ${name}`), helpProse(summary)];
}

function groupBlocks({ name, description, commands }: CommandGroup): string[] {
  const within = `kvorum ${name}`;
  const rows = commands.map((command) => [
    `[${command.name}](#${anchorOf(`${within} ${command.name}`)})`,
    helpProse(command.summary),
  ]);
  return [
    `## ${within}`,
    ...helpBlocks(description),
    table(['command', 'effect'], rows),
    ...commands.flatMap((command) => commandBlocks(command, '###', within)),
  ];
}

function commandBlocks(command: AnyCommand, level: string, within: string): string[] {
  const { name, description, args, examples, notes = '', takesCommand } = command;
  const options = Object.entries(command.options as Options);
  const callsCluster = options.some(([, option]) => option === CLIENT_OPTIONS.endpoints);
  const own = options.filter(([, option]) => !callsCluster || !SHARED_OPTIONS.has(option));
  const usage = [within, name, options.length > 0 && '[options]', ...args.map(([arg]) => arg)];
  if (takesCommand === true) usage.push('[-- COMMAND ARGS...]');
  return [
    `${level} ${within} ${name}`,
    codeBlock(usage.filter(Boolean).join(' '), 'text'),
    ...helpBlocks(description),
    compactTable(
      ['argument', 'meaning'],
      args.map(([arg, meaning]) => [`\`${arg}\``, helpProse(meaning)]),
    ),
    command === start ? 'Its options have [a page of their own](configuration.md).' : optionTable(own),
    callsCluster ? `It takes the [${SHARED.toLowerCase()}](#${anchorOf(SHARED)}).` : '',
    exampleBlock(examples),
    ...helpBlocks(notes),
  ];
}

function exampleBlock(examples: AnyCommand['examples']): string {
  const width = Math.max(...examples.map(([line, what]) => (what === '' ? 0 : line.length)));
  return codeBlock(
    examples.map(([line, what]) => (what === '' ? line : `${line.padEnd(width)}  # ${what}`)).join('\n'),
    'sh',
  );
}

/** Turns a help text into paragraphs. Indented lines are laid out by hand, and stay as they are. */
function helpBlocks(text: string): string[] {
  return Array.from(text.matchAll(/(?:^ {2}.*\n?)+|^\S.*(?:\n(?!Exit code)\S.*)*/gmu), ([block]) =>
    block.startsWith(' ')
      ? codeBlock(block.replaceAll(/^ {2}/gmu, '').trimEnd(), 'text')
      : helpProse(capitalized(block)),
  );
}

function optionTable(options: readonly KeyedOption[]): string {
  const rows = options.map(([key, { flags, description, shown, callOnly }]) => {
    const [, meaning = '', fallback = shown ?? ''] = /^(.*?)(?: \(default: (.*)\))?$/su.exec(description)!;
    const variable = callOnly === true ? '' : `<br>\`${environmentName(key)}\``;
    return [`\`${flags}\`${variable}`, helpProse(meaning), helpProse(fallback)];
  });
  return compactTable(['option', 'meaning', 'default'], rows);
}
