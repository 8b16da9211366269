/** Builds and runs the program `kvorum` with all its commands. */
import { Command, CommanderError } from 'commander';

import { VERSION } from '../src/node/types/versions.ts';
import { buildCommand, buildGroup, configKeys, type Context } from './command.ts';
import { COMMANDS } from './commands.ts';
import { EXIT } from './exit.ts';

const HELP_AFTER = `
Quick start:
  kvorum local              three nodes on this machine; Ctrl-C stops them
  kvorum put hello world    in another terminal
  kvorum get hello

\`kvorum help COMMAND\` explains a command, with examples.
Exit codes: 0 ok, 1 failure, 2 usage, 3 not found, 4 condition failed, held or in conflict, 5 unavailable or
outcome unknown, 70 lock, leadership, registration or shard lost, 78 the node needs a person, not a restart.`;

/** With the name of a command, builds this command alone: the others would only delay it. */
export function buildProgram(context: Context, named?: string): Command {
  const program = new Command('kvorum');
  program
    .description('A strongly consistent key-value store with locks, elections and leases, replicated by Raft.')
    .version(VERSION, '-V, --version', 'print the version')
    .helpOption('-h, --help', 'show help')
    .helpCommand('help [command]', 'show help of a command')
    .addHelpText('after', HELP_AFTER)
    .configureHelp({ sortSubcommands: false });
  const isKnown = COMMANDS.some(({ commands }) => commands.some(({ name }) => name === named));
  for (const { heading, commands } of COMMANDS) {
    program.commandsGroup(heading);
    for (const each of commands) {
      // All commands can share a config file.
      for (const key of configKeys(each)) context.knownKeys.add(key);
      if (isKnown && each.name !== named) continue;
      program.addCommand('commands' in each ? buildGroup(each, context) : buildCommand(each, context));
    }
  }
  configure(program, 'kvorum');
  return program;
}

/** Sets the style of errors for a command and its subcommands, and lets them throw, not exit. */
function configure(command: Command, fullName: string): void {
  command
    .exitOverride()
    .showSuggestionAfterError(true)
    .helpOption('-h, --help', 'show help')
    .configureOutput({
      outputError: (message, write) => {
        const [, flag = ''] = /^error: unknown option '([^'=]+)/u.exec(message) ?? [];
        const hint = hasOptionBelow(command, flag)
          ? `(Put ${flag} after the command: ${fullName} COMMAND ${flag})\n`
          : '';
        write(message.replace(/^error: /, 'kvorum: ERR_INVALID_ARGUMENT: ') + hint);
      },
    })
    .showHelpAfterError(`Run \`${fullName} --help\` for help.`);
  for (const below of command.commands) configure(below, `${fullName} ${below.name()}`);
}

/** Whether a subcommand has the option, which etcdctl also takes before the subcommand. */
function hasOptionBelow({ commands }: Command, flag: string): boolean {
  return commands.some(
    (below) => below.options.some(({ long, short }) => flag === long || flag === short) || hasOptionBelow(below, flag),
  );
}

/** Turns `help snapshot restore` into `snapshot help restore`: commander reads one name only. */
function withHelpInGroup(args: readonly string[]): readonly string[] {
  const [first, group, ...rest] = args;
  const isGroup = COMMANDS.some(({ commands }) => commands.some((each) => each.name === group && 'commands' in each));
  return first === 'help' && isGroup && rest.length > 0 ? [group!, first, ...rest] : args;
}

/** Runs a command line. Sets `process.exitCode` instead of exiting, so that pipes are flushed. */
export async function main(args: readonly string[], saveCodeCache?: () => void): Promise<void> {
  // It is not an error if the reader ends (`kvorum ls --all | head`) or the terminal closes.
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code !== 'EPIPE' && error.code !== 'EIO') throw error;
    process.exit(EXIT.ok);
  });
  const context: Context = {
    environment: process.env,
    workingDirectory: process.cwd(),
    knownKeys: new Set(),
    rawArguments: () => args,
    saveCodeCache,
  };
  const words = withHelpInGroup(args);
  const program = buildProgram(context, words[0]);
  if (args.length === 0) {
    program.outputHelp();
    return;
  }
  try {
    await program.parseAsync(words, { from: 'user' });
  } catch (error) {
    if (!(error instanceof CommanderError)) throw error;
    process.exitCode = error.exitCode === 0 ? EXIT.ok : EXIT.usage;
  }
}
