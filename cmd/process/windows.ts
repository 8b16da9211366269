/** Starts batch files and ends process trees on Windows, where Node.js does neither by itself. */
import { spawnSync } from 'node:child_process';
import { statSync } from 'node:fs';
import path from 'node:path';

import { invalid } from '../../src/errors.ts';

export type Environment = Readonly<Record<string, string | undefined>>;

/** Arguments of `spawn`. */
export interface Launch {
  readonly program: string;
  readonly args: readonly string[];
  readonly environment: Environment;
  /** The arguments are quoted already. */
  readonly isVerbatim: boolean;
}

/** Extensions that Windows tries for a command, in its order. */
const EXTENSIONS = ['.com', '.exe', '.bat', '.cmd'];
const BATCH_FILE = /\.(?:bat|cmd)$/i;
/**
 * Variable that carries the line of a batch file to cmd.exe. cmd.exe replaces `%NAME%` in its own
 * arguments, even between quotes, but not in the value that it has put in.
 */
const LINE = 'KVORUM_BATCH_LINE';
/** Time limit of taskkill, which blocks this process. It usually takes a fraction of a second. */
const TASKKILL_MS = 30_000;
/** Exit code of taskkill if a process has ended by itself meanwhile. */
const TASKKILL_NOT_FOUND = 128;

/**
 * Decides how Windows starts a command. A batch file, such as `npm` or a program in
 * node_modules/.bin, needs cmd.exe. Its arguments stay text: cmd.exe interprets no part of them,
 * unless the batch file evaluates them again, with `call`, `%~1` or delayed expansion.
 * @throws KvorumError ERR_INVALID_ARGUMENT if cmd.exe cannot pass an argument on
 */
export function launchOnWindows([program = '', ...args]: readonly string[], environment: Environment): Launch {
  const file = findProgram(program, environment);
  if (file === undefined || !BATCH_FILE.test(file)) return { program, args, environment, isVerbatim: false };
  if (args.some((arg) => /[\r\n]/.test(arg))) {
    throw invalid(`cannot start ${file}: an argument of a batch file cannot contain a line break`);
  }
  return {
    program: systemProgram('cmd.exe'),
    // No AutoRun commands, no replacement of `!NAME!`, and only the outer quotes are removed.
    args: ['/d', '/v:off', '/s', '/c', `"%${LINE}%"`],
    environment: { ...environment, [LINE]: [`"${file}"`, ...args.map(quote)].join(' ') },
    isVerbatim: true,
  };
}

/**
 * Kills a process, its children, and their descendants. Returns false if some may still run.
 * `pid` must be a running child of this process, because Windows soon reuses the id of any other.
 */
export function killTreeOnWindows(pid: number): boolean {
  const options = { stdio: 'ignore', windowsHide: true, timeout: TASKKILL_MS } as const;
  const { status } = spawnSync(systemProgram('taskkill.exe'), ['/pid', String(pid), '/t', '/f'], options);
  return status === 0 || status === TASKKILL_NOT_FOUND;
}

/** Returns the file that cmd.exe would run for `program`. */
function findProgram(program: string, environment: Environment): string | undefined {
  const inPath = (variable(environment, 'PATH') ?? '').replaceAll('"', '').split(';').filter(Boolean);
  const here = variable(environment, 'NoDefaultCurrentDirectoryInExePath') === undefined ? ['.'] : [];
  const folders = /[\\/:]/.test(program) ? ['.'] : [...here, ...inPath];
  const extensions = EXTENSIONS.includes(path.extname(program).toLowerCase()) ? [''] : EXTENSIONS;
  return folders.flatMap((folder) => extensions.map((end) => path.resolve(folder, program + end))).find(isFile);
}

/** Names of variables ignore case. Of `PATH` and `Path`, `spawn` passes the first in this order. */
function variable(environment: Environment, name: string): string | undefined {
  const names = Object.keys(environment).toSorted();
  return environment[names.find((each) => each.toUpperCase() === name.toUpperCase()) ?? name];
}

function isFile(file: string): boolean {
  try {
    return statSync(file).isFile();
  } catch {
    // It is missing, or its folder is not accessible. Windows then tries the next folder.
    return false;
  }
}

/**
 * Quotes an argument for cmd.exe and for the program that the batch file passes it to. A quote
 * becomes `""`: cmd.exe takes `\"` for the end of the quotes, and would run what follows an `&`.
 * The program reads two backslashes before a quote as one.
 */
function quote(arg: string): string {
  if (/^[\w./:\\@+-]+$/.test(arg)) return arg;
  const escaped = arg.replaceAll(/(\\*)("|$)/g, (_, slashes: string, mark: string) => slashes + slashes + mark + mark);
  return `"${escaped}"`;
}

/** The whole path, because Windows would look in the working directory first. */
function systemProgram(name: string): string {
  return path.join(process.env['SystemRoot'] ?? 'C:\\Windows', 'System32', name);
}
