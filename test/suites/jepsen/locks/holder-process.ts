/** Parent's side of a process that holds locks (holder.ts). */
import type { ChildProcess } from 'node:child_process';
import { fileURLToPath } from 'node:url';

import { startBoundChild } from '../../../support/processes/bound-child.ts';
import type { SectionReport, SectionTask } from './section.ts';

/** Kind of pause. */
export type Pause = 'stop' | 'block';

export type ToHolder =
  | { readonly type: 'play'; readonly task: SectionTask; readonly how: Pause; readonly originUs: number }
  | { readonly type: 'woken' };

export type FromHolder =
  | { readonly type: 'ready' }
  /** Request for a SIGSTOP of this length. */
  | { readonly type: 'stop'; readonly ms: number }
  | { readonly type: 'done'; readonly report: SectionReport }
  | { readonly type: 'failed'; readonly error: string };

const FILE = fileURLToPath(new URL('holder.ts', import.meta.url));

export class HolderProcess {
  readonly #child: ChildProcess;
  #hasExited = false;
  readonly #ready = Promise.withResolvers<undefined>();
  #playing: PromiseWithResolvers<SectionReport> | null = null;

  /** `urls`: URLs of the nodes. */
  constructor(urls: readonly string[]) {
    const child = startBoundChild(FILE, [urls.join(',')]);
    child.on('message', (message) => this.#heard(message as FromHolder));
    child.once('exit', (code, signal) => {
      this.#hasExited = true;
      const error = new Error(`a process that holds locks ended: ${code ?? signal}`);
      this.#ready.reject(error);
      this.#playing?.reject(error);
    });
    this.#ready.promise.catch(() => undefined);
    this.#child = child;
  }

  /** Runs one section at a time. `nowUs` is the clock of the report. */
  async play(task: SectionTask, how: Pause, nowUs: () => number): Promise<SectionReport> {
    await this.#ready.promise;
    this.#playing = Promise.withResolvers<SectionReport>();
    const originUs = Number(process.hrtime.bigint() / 1000n) - nowUs();
    this.#send({ type: 'play', task, how, originUs });
    return await this.#playing.promise;
  }

  async close(): Promise<void> {
    const child = this.#child;
    if (this.#hasExited) return;
    const gone = new Promise((resolve) => child.once('exit', resolve));
    child.kill('SIGKILL');
    await gone;
  }

  #heard(message: FromHolder): void {
    switch (message.type) {
      case 'ready':
        this.#ready.resolve(undefined);
        return;
      case 'stop':
        this.#child.kill('SIGSTOP');
        setTimeout(() => {
          this.#send({ type: 'woken' });
          this.#child.kill('SIGCONT');
        }, message.ms);
        return;
      case 'done':
        this.#playing?.resolve(message.report);
        return;
      case 'failed':
        this.#playing?.reject(new Error(message.error));
    }
  }

  #send(message: ToHolder): void {
    if (this.#child.connected) this.#child.send(message);
  }
}
