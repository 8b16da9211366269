/**
 * Commands of the CLI, declared as data: name, arguments, options, help, and the function to run.
 */
import { Command, Option as CommanderOption } from 'commander';

import { readVariable } from '../src/base/user-input.ts';
import { reportError, exitCodeOf, exitCodeOfNode, UsageError, type ExitCode } from './exit.ts';
import {
  environmentName,
  option,
  resolveOptions,
  type Options,
  type Resolved,
  type Values,
} from './parsing/options.ts';
import { text } from './parsing/parse.ts';
import { explainCertificate, explainNoResource } from './requests/unreachable.ts';

export interface Invocation<O extends Options> {
  readonly args: readonly string[];
  readonly values: Values<O>;
  /** Source and text of each option that was given by flag, environment or file, by key. */
  readonly given: ReadonlyMap<string, string>;
  readonly overridden: Resolved<O>['overridden'];
  /** Command line after `--`, if the command takes one. */
  readonly command: readonly string[];
  readonly knownKeys: ReadonlySet<string>;
  readonly saveCodeCache?: Context['saveCodeCache'];
}

export interface CommandDeclaration<O extends Options> {
  readonly name: string;
  readonly summary: string;
  readonly description: string;
  /**
   * Name for commander (`<KEY>`, `[VALUE]`), description, and the possible values if they are few.
   */
  readonly args: readonly (readonly [string, string, (readonly string[])?])[];
  readonly options: O;
  /** Command lines, each with an explanation. */
  readonly examples: readonly (readonly [string, string])[];
  /** More help below the examples. */
  readonly notes?: string;
  /**
   * Standard error is the log of a node. So errors are text with advice, even if the output is
   * JSON.
   */
  readonly isNode?: true;
  /** The command takes a command line after `--`, which it runs. */
  readonly takesCommand?: true;
  /** Options with which such a command runs nothing and holds nothing. */
  readonly queryOptions?: readonly string[];
  /** Option with which the command calls no node. */
  readonly offlineOption?: string;
  /** The process exits when the command has finished, even if connections are still open. */
  readonly endsAtOnce?: true;
  readonly run: (invocation: Invocation<O>) => Promise<ExitCode>;
}

/** Commands under one name: `kvorum lease grant`. */
export interface CommandGroup {
  readonly name: string;
  readonly summary: string;
  readonly description: string;
  readonly commands: readonly AnyCommand[];
}

/** A part of the help. */
export interface CommandSection {
  readonly heading: string;
  readonly commands: readonly (AnyCommand | CommandGroup)[];
}

// `any` for the same reason as in Options.
// oxlint-disable-next-line typescript/no-explicit-any
export type AnyCommand = CommandDeclaration<any>;

export const CONFIG_OPTION = {
  config: option({
    flags: '--config <file>',
    description: 'JSON file with options, keys in camel case',
    parse: text,
    fallback: undefined,
  }),
} satisfies Options;

/** Environment of the CLI process, as far as the commands need it. */
export interface Context {
  readonly environment: Readonly<Record<string, string | undefined>>;
  readonly workingDirectory: string;
  /** Keys of the options of all commands. */
  readonly knownKeys: Set<string>;
  /** Returns the whole command line: commander does not report the position of `--`. */
  readonly rawArguments: () => readonly string[];
  /** Stores the code that has run so far for the next start. Only the bundle of a node has it. */
  readonly saveCodeCache?: (() => void) | undefined;
}

/** Returns the keys that a config file may have for a command or a group. */
export function configKeys(declared: AnyCommand | CommandGroup): string[] {
  if ('commands' in declared) return declared.commands.flatMap(configKeys);
  const options = Object.entries(declared.options as Options);
  return options.filter(([key, { callOnly }]) => !callOnly && key !== 'config').map(([key]) => key);
}

export function buildGroup(group: CommandGroup, context: Context): Command {
  const command = new Command(group.name).summary(group.summary).description(group.description);
  for (const declaration of group.commands) command.addCommand(buildCommand(declaration, context, `${group.name} `));
  return command;
}

/**
 * Builds the commander command. Its action resolves the options, runs the command, and sets the
 * exit code. `within`: names of the groups around the command.
 */
export function buildCommand<O extends Options>(
  declaration: CommandDeclaration<O>,
  context: Context,
  within = '',
): Command {
  const fullName = within + declaration.name;
  const command = new Command(declaration.name);
  command.summary(declaration.summary).description(declaration.description);
  for (const [name, description] of declaration.args) command.argument(name, description);
  if (declaration.takesCommand === true) {
    const args = declaration.args.map(([name]) => name).join(' ');
    command.usage(`[options] ${args} [-- COMMAND ARGS...]`).argument('[COMMAND...]', 'after --: what to run');
  }
  for (const [key, declared] of Object.entries(declaration.options)) {
    const remarks = [
      declared.shown === undefined ? null : `default: ${declared.shown}`,
      declared.callOnly ? null : `env: ${environmentName(key)}`,
    ].filter((remark) => remark !== null);
    const remark = remarks.length === 0 ? '' : ` (${remarks.join(', ')})`;
    const made = new CommanderOption(declared.flags, declared.description + remark);
    if (declared.group !== undefined) made.helpGroup(declared.group);
    if (declared.parse.repeats) {
      made.argParser((value, before: string | undefined) => (before === undefined ? value : `${before}\0${value}`));
    }
    command.addOption(made);
  }
  const width = Math.max(...declaration.examples.map(([line]) => line.length).filter((length) => length < 60));
  const examples = declaration.examples.map(([line, what]) => `  ${line.padEnd(width)}  ${what}`.trimEnd());
  command.addHelpText('after', `\nExamples:\n${examples.join('\n')}`);
  if (declaration.notes !== undefined) command.addHelpText('after', `\n${declaration.notes}`);

  command.action(async (...parameters: unknown[]) => {
    const flags = command.opts<Record<string, string | true | undefined>>();
    let resolved: Resolved<O> | null = null;
    try {
      const { args, words } =
        declaration.takesCommand === true
          ? splitCommand(command.args, context.rawArguments(), declaration.args.length)
          : { args: parameters.slice(0, declaration.args.length).flat() as (string | undefined)[], words: [] };
      if (declaration.takesCommand === true && !declaration.queryOptions?.some((key) => key in flags)) {
        refuseEmptyCommand(args[0], words, context.rawArguments());
      }
      resolved = resolveOptions(declaration.options, {
        flags,
        environment: context.environment,
        configFile: flags['config']?.toString() ?? readVariable(context.environment, 'KVORUM_CONFIG'),
        knownKeys: context.knownKeys,
        workingDirectory: context.workingDirectory,
      });
      const { offlineOption } = declaration;
      if (offlineOption === undefined || !resolved.given.has(offlineOption)) refuseCells(resolved, context);
      await warnOfAdminToken(resolved);
      process.exitCode = await declaration.run({
        args: args.filter((arg) => arg !== undefined),
        values: resolved.values,
        given: resolved.given,
        overridden: resolved.overridden,
        command: words,
        knownKeys: context.knownKeys,
        saveCodeCache: context.saveCodeCache,
      });
    } catch (thrown) {
      const values: Readonly<Record<string, unknown>> = resolved?.values ?? { output: flags['output'] };
      const { output, logLevel: level, endpoints = [] } = values;
      const error = explainCertificate(explainNoResource(thrown, endpoints as readonly URL[]));
      const isNode = declaration.isNode === true;
      reportError(error, { json: output === 'json' && !isNode, stack: level === 'debug', advice: isNode });
      if (error instanceof UsageError && (output !== 'json' || isNode)) {
        console.error(`Run \`kvorum ${fullName} --help\` for its options.`);
      }
      process.exitCode = isNode ? exitCodeOfNode(error, 'start') : exitCodeOf(error);
    }
    // An open handle, such as standard input, must not keep the process alive after the node has
    // stopped or the client has given up.
    if (declaration.isNode === true || declaration.endsAtOnce === true) process.exit();
  });
  return command;
}

/** Refuses a command that would call the default endpoints, although there are cells. */
function refuseCells({ values, given }: Resolved<Options>, { environment }: Context): void {
  if (!('endpoints' in values) || 'cells' in values || given.has('endpoints')) return;
  if (readVariable(environment, 'KVORUM_CELLS') === undefined) return;
  throw new UsageError(
    'KVORUM_CELLS is set, but this command calls only one cluster: choose a cell with --endpoints "$(kvorum cells of NAME)"',
  );
}

/** With `-o json`, standard error is for the object of an error. */
async function warnOfAdminToken({ values }: Resolved<Options>): Promise<void> {
  const file = String(values['httpTokenFile']);
  if (!/[\\/]root\.token$/u.test(file) || values['output'] === 'json') return;
  const warning = (await import('./init/token-warning.ts')).tokenWarning(file, Date.now());
  if (warning !== null) console.error(`kvorum: warning: ${warning}`);
}

/**
 * Splits the operands at `--` into arguments and a command line. Arguments that begin with a dash
 * need a `--` of their own: `kvorum lock -- -x -- make`.
 */
function splitCommand(
  operands: readonly string[],
  raw: readonly string[],
  most: number,
): { readonly args: readonly string[]; readonly words: readonly string[] } {
  const after = raw.includes('--') ? raw.length - raw.indexOf('--') - 1 : 0;
  let args = operands.slice(0, operands.length - after);
  let words = operands.slice(operands.length - after);
  if (args.length === 0 && words.includes('--')) {
    args = words.slice(0, words.indexOf('--'));
    words = words.slice(args.length + 1);
  }
  if (args.length > most) {
    throw new UsageError(`too many arguments (${args.slice(most).join(' ')}): a command to run is written after --`);
  }
  return { args, words };
}

/** With an unset variable, `kvorum lock nightly -- $JOB` would hold the lock for ever. */
function refuseEmptyCommand(name: string | undefined, words: readonly string[], raw: readonly string[]): void {
  // A name that begins with a dash can be written only as `-- -x --`.
  const isMissing = words.length === 0 && raw.includes('--') && name?.startsWith('-') === false;
  if (isMissing || words[0] === '') throw new UsageError('the command after -- is missing: is a variable empty?');
}
