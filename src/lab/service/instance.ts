/**
 * Instance is one process of a user's service. Like a supervisor, it starts the program again if
 * that exits by itself, which a service may do when it has lost a lock.
 */
import { setTimeout as delay } from 'node:timers/promises';

import { showDuration } from '../../base/duration-text.ts';
import { KvorumError } from '../../errors.ts';
import type { Link } from '../network/link.ts';
import { LabProcess, type Exit } from '../processes/lab-process.ts';
import type { Mark } from '../types.ts';
import { isListening } from './backends.ts';

const POLL_MS = 25;
const PROBE_TIMEOUT_MS = 2000;
const RESTART_DELAY_MS = 250;
/** A program without a port is ready after this time. Otherwise one that cannot start would be. */
const SETTLE_MS = 1000;
const PACKAGE_MANAGER = /(?:^|\/)(?:npm|npx|pnpm|yarn)$/u;

export interface InstanceSpec {
  readonly name: string;
  readonly logFile: string;
  readonly command: readonly string[];
  readonly cwd: string | undefined;
  readonly env: Readonly<Record<string, string>>;
  readonly port: number;
  /** Link from its callers. */
  readonly front: Link;
  /** Its links to the nodes, in the order of its endpoints. */
  readonly links: readonly Link[];
  /** Its links to the backends. */
  readonly backends: readonly Link[];
  readonly ready: string | false | undefined;
  readonly startTimeoutMs: number;
  readonly stopTimeoutMs: number;
  /** After the abort, the program is not started again. */
  readonly signal: AbortSignal;
}

export class Instance extends LabProcess {
  readonly front: Link;
  readonly links: readonly Link[];
  readonly backends: readonly Link[];
  /** Exits that the lab did not ask for. */
  readonly crashes: Mark[] = [];
  readonly #spec: InstanceSpec;
  #isReady = false;
  #wasEverReady = false;
  #ignoresSigterm = false;
  #startedAt = 0;
  /** False from a kill to the next start, even if the program had already exited by itself. */
  #isWanted = false;

  constructor(spec: InstanceSpec) {
    super(spec.name, spec.logFile);
    this.#spec = spec;
    this.front = spec.front;
    this.links = spec.links;
    this.backends = spec.backends;
    const endpoints = spec.links.map(({ url }) => url).join(',');
    Object.assign(this.env, { HOST: '127.0.0.1', INSTANCE: spec.name }, spec.env);
    Object.assign(this.env, { PORT: String(spec.port), KVORUM_ENDPOINTS: endpoints });
  }

  /** Whether a load balancer would send requests to it. */
  get isServing(): boolean {
    return this.#isReady && this.alive && !this.wasAskedToEnd;
  }

  /** `performance.now()` at its last start. */
  get startedAt(): number {
    return this.#startedAt;
  }

  start(): void {
    const { command, cwd, signal } = this.#spec;
    signal.throwIfAborted();
    this.#isReady = false;
    this.#isWanted = true;
    this.#startedAt = performance.now();
    this.launch({ command, cwd, hasPipes: false, hasOwnGroup: true });
    void this.exited.then((exit) => this.#supervise(exit));
  }

  async ready(): Promise<void> {
    const { command, port, ready, startTimeoutMs, signal } = this.#spec;
    const deadline = performance.now() + startTimeoutMs;
    while (!this.alive || !(await this.#answers())) {
      signal.throwIfAborted();
      if (!this.alive) {
        const how = exitText(await this.exited);
        throw new KvorumError(
          'ERR_CONFIG',
          `${this.name} ${how} before it was ready: ${command.join(' ')}\n${this.logTail()}`,
        );
      }
      if (ready !== false && performance.now() > deadline) {
        const what = ready === undefined ? 'listen on' : `answer GET ${ready} with 2xx at`;
        const message = `${this.name} did not ${what} 127.0.0.1:${port} within ${showDuration(startTimeoutMs)}. It must use the variable PORT; see also the options ready and startTimeout`;
        throw new KvorumError('ERR_TIMEOUT', `${message}\n${this.logTail()}`);
      }
      await delay(POLL_MS);
    }
    this.#isReady = this.#wasEverReady = true;
  }

  override kill(signal?: NodeJS.Signals): Promise<Exit> {
    this.#isWanted = false;
    return super.kill(signal);
  }

  /** Sends SIGTERM. If the program ignores it, kills the program; and rejects the first time. */
  async stop(): Promise<void> {
    const { command, port, stopTimeoutMs } = this.#spec;
    const wasReported = this.#ignoresSigterm;
    const { promise: late, resolve } = Promise.withResolvers<null>();
    const timer = setTimeout(() => resolve(null), wasReported ? 0 : stopTimeoutMs);
    const exit = await Promise.race([this.kill('SIGTERM'), late]);
    clearTimeout(timer);
    if (exit !== null) return;
    // A helper may outlive the service. Behind `npm start`, or on its port, it is the service.
    const isHelper =
      this.hasOnlyDescendants && !PACKAGE_MANAGER.test(command[0]!) && !(await isListening('127.0.0.1', port));
    await this.kill();
    if (isHelper || wasReported) return;
    this.#ignoresSigterm = true;
    const message = `${this.name} did not exit within ${showDuration(stopTimeoutMs)} of SIGTERM, and was killed`;
    throw new KvorumError('ERR_TIMEOUT', `${message}\nLet it exit on SIGTERM, or raise the option stopTimeout.`);
  }

  async #answers(): Promise<boolean> {
    const { port, ready } = this.#spec;
    if (ready === false) return performance.now() - this.#startedAt >= SETTLE_MS;
    if (ready === undefined) return await isListening('127.0.0.1', port);
    const signal = AbortSignal.timeout(PROBE_TIMEOUT_MS);
    try {
      const response = await fetch(`http://127.0.0.1:${port}${ready}`, { signal });
      await response.body?.cancel();
      return response.ok;
    } catch {
      return false; // Not yet.
    }
  }

  async #supervise(exit: Exit): Promise<void> {
    const { signal } = this.#spec;
    if (this.wasAskedToEnd || !this.#wasEverReady || signal.aborted) return;
    this.crashes.push({ target: this.name, at: performance.now(), text: `${this.name} ${exitText(exit)} by itself` });
    try {
      await delay(RESTART_DELAY_MS, undefined, { signal });
      if (!this.#isWanted) return;
      if (!this.alive) this.start();
      await this.ready();
    } catch {
      // The instance stays out of service, which the run reports when it waits for the recovery.
    }
  }
}

function exitText({ code, signal }: Exit): string {
  if (code === null && signal === null) return 'could not be started';
  return signal === null ? `exited with code ${code}` : `ended by ${signal}`;
}
