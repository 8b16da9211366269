/**
 * Audit log: one JSON line per event, in a file or in the log of the node. The file is opened for
 * each write, so that it can be moved away at any time.
 */
import type { Stats } from 'node:fs';
import { appendFile, open, stat } from 'node:fs/promises';
import { clearTimeout, setTimeout } from 'node:timers';

import type { ErrorCode } from '../../../errors.ts';
import type { AuditEvent, AuditTrail } from '../../../api/audit.ts';
import type { Logger } from '../../../api/kvorum-node.ts';
import { isAnonymous, RefusalLimiter } from './refusal-limiter.ts';

export interface AuditLogOptions {
  /** `-`: the events go to the logger. */
  readonly file: string;
  /** Name of the node. */
  readonly node: string;
  readonly hasWrites: boolean;
  readonly logger: Logger;
}

/** Limits the lines that wait for the disk. */
const MAX_WAITING_CHARACTERS = 1024 * 1024;
/** Outcomes of calls that no caller can make. */
const INVALID: ReadonlySet<string> = new Set<ErrorCode>(['ERR_INVALID_ARGUMENT', 'ERR_TOO_LARGE']);
const REFUSED: ReadonlySet<string> = new Set([...INVALID, 'ERR_FORBIDDEN', 'ERR_UNAUTHENTICATED']);
/** Events of peers, and of callers that have no token yet. */
const ADMISSIONS: ReadonlySet<string> = new Set(['connect', 'join', 'access.logIn']);
/** Repeated refusals of this time become one line. */
const INTERVAL_MS = 60_000;
/** Limit for refusals, so that a flood of them leaves room for changes. */
const MAX_WAITING_REFUSALS = MAX_WAITING_CHARACTERS / 2;
/** Limits for the texts and lists of a refusal. Changes are recorded whole. */
const MAX_REFUSED_TEXT = 1024;
const MAX_REFUSED_ITEMS = 100;
/** Access tokens and join tokens that a client has put into a path or a name by mistake. */
const TOKEN = /kv[at]\d+(?:\.|%2e)[\w.%-]*/giu;

/** Control characters and line breaks that JSON allows in texts, but terminals and tools obey. */
const UNESCAPED = /[\u007F-\u009F\u2028\u2029]/gu;
const LINE_BREAK = 0x0a;
/** Permissions of the group and of others. */
const OTHERS = 0o077;

export class AuditLog implements AuditTrail {
  readonly hasWrites: boolean;
  readonly #options: AuditLogOptions;
  /** Receives the events of the file `-`. */
  readonly #events: Logger;
  #waiting: string[] = [];
  #characters = 0;
  #writing: Promise<void> | null = null;
  #lost = 0;
  #hasFailed = false;
  /** A full disk, or a crash before this start, can have cut the last line in the file. */
  #mayEndInsideLine = true;
  readonly #refusals = new RefusalLimiter();
  /** Ends the interval of `#refusals`; null without refusals. */
  #timer: NodeJS.Timeout | null = null;

  constructor(options: AuditLogOptions) {
    this.#options = options;
    this.#events = withInfo(options.logger);
    this.hasWrites = options.hasWrites;
    if (options.file !== '-') this.#writing = this.#checkMode().then(() => this.#write());
  }

  get lost(): number {
    return this.#lost;
  }

  record(event: AuditEvent): void {
    if (isLimited(event)) {
      this.#timer ??= setTimeout(() => this.#endInterval(), INTERVAL_MS).unref();
      if (!this.#refusals.admits(event)) return;
    }
    this.#add(event);
  }

  async flushed(): Promise<void> {
    this.#endInterval();
    await this.#writing;
  }

  #endInterval(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
    for (const event of this.#refusals.endInterval()) this.#add(event);
  }

  #add(event: AuditEvent): void {
    const { file, node } = this.#options;
    if (file === '-') {
      // The logger adds the time.
      const fields = JSON.parse(textOf({ audit: true, node, ...event })) as object;
      this.#events.info(fields, `audit: ${event.call}`);
      return;
    }
    // One line is always accepted: nobody can hide a change by its length.
    if (this.#characters > (isRefusal(event) ? MAX_WAITING_REFUSALS : MAX_WAITING_CHARACTERS)) {
      this.#lost++;
      return;
    }
    const text = textOf({ time: new Date(), node, ...event });
    this.#waiting.push(`${text}\n`);
    this.#characters += text.length;
    this.#writing ??= this.#write();
  }

  /** An existing file keeps its mode, because a program that collects logs may need it. */
  async #checkMode(): Promise<void> {
    if (process.platform === 'win32') return; // the mode says nothing about access there
    const { file, logger, node } = this.#options;
    const stats = await statOf(file);
    if (stats === null || !stats.isFile() || (stats.mode & OTHERS) === 0) return;
    const mode = (stats.mode & 0o777).toString(8);
    logger.warn({ node, file, mode }, 'other users can read or change the audit log: chmod 600, unless they need it');
  }

  async #write(): Promise<void> {
    const { file, logger } = this.#options;
    while (this.#waiting.length > 0) {
      const lines = this.#waiting;
      this.#waiting = [];
      this.#characters = 0;
      try {
        const before = this.#mayEndInsideLine && (await endsInsideLine(file)) ? '\n' : '';
        this.#mayEndInsideLine = true;
        await appendFile(file, before + lines.join(''), { mode: 0o600 });
        this.#mayEndInsideLine = false;
        this.#hasFailed = false;
      } catch (error) {
        this.#lost += lines.length;
        if (!this.#hasFailed) logger.error({ err: error, file }, 'writing the audit log failed');
        this.#hasFailed = true;
      }
    }
    this.#writing = null;
  }
}

/** Returns a logger that writes lines of the level `info` even if `logger` leaves them out. */
export function withInfo(logger: Logger): Logger {
  const { child } = logger as { readonly child?: unknown };
  if (typeof child !== 'function') return logger;
  // As pino does it. Other loggers ignore the second argument.
  return (child as (fields: object, options: object) => Logger).call(logger, {}, { level: 'info' });
}

/** Returns null if there is no such file. */
async function statOf(file: string): Promise<Stats | null> {
  try {
    return await stat(file);
  } catch {
    return null; // the first write reports any other problem
  }
}

/** Returns true if the last line of the file has no end. */
async function endsInsideLine(file: string): Promise<boolean> {
  const stats = await statOf(file);
  // A pipe or a terminal has no lines to read.
  if (stats === null || !stats.isFile() || stats.size === 0) return false;
  const handle = await open(file).catch(() => null);
  // A file that can only be written may get an empty line.
  if (handle === null) return true;
  try {
    const { buffer } = await handle.read(Buffer.alloc(1), 0, 1, stats.size - 1);
    return buffer[0] !== LINE_BREAK;
  } finally {
    await handle.close();
  }
}

/** Returns true for an event without an effect that callers can cause as often as they like. */
function isRefusal(event: Partial<AuditEvent>): boolean {
  const { call, outcome = 'ok', effect } = event;
  if (outcome === 'ok' || effect === 'unknown') return false;
  return REFUSED.has(outcome) || ADMISSIONS.has(String(call)) || isAnonymous(event);
}

/** False for an invalid call of a caller with full access, all of whose actions are written. */
function isLimited(event: AuditEvent): boolean {
  return isRefusal(event) && !(event.principal === null && INVALID.has(String(event.outcome)));
}

function textOf(event: Partial<AuditEvent>): string {
  const text = JSON.stringify(event, isRefusal(event) ? shortened : undefined);
  return text.replace(TOKEN, '…').replace(UNESCAPED, escaped);
}

function shortened(_: string, value: unknown): unknown {
  if (typeof value === 'string' && value.length > MAX_REFUSED_TEXT) return `${value.slice(0, MAX_REFUSED_TEXT)}…`;
  return Array.isArray(value) && value.length > MAX_REFUSED_ITEMS ? value.slice(0, MAX_REFUSED_ITEMS) : value;
}

function escaped(character: string): string {
  return `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
}
