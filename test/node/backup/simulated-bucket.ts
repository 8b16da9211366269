/** SimulatedBucket is a place for backups on virtual time. */
import { failure, type Repository } from '../../../src/node/backup/repository/repository.ts';
import type { Environment } from '../../../src/node/platform/env.ts';
import type { VirtualTime } from '../../../src/testing/virtual-time.ts';

export const BUCKET = 's3://backups/orders';

export class SimulatedBucket {
  readonly files = new Map<string, Buffer>();
  /** Returns the duration of a request for a file, or for '' of a list. */
  delayMs: (name: string) => number = () => 20;
  isDown = false;
  readonly #time: VirtualTime;

  constructor(time: VirtualTime) {
    this.#time = time;
  }

  /** True if the newest backup has a mark that has not ended. */
  get isFinal(): boolean {
    const names = [...this.files.keys()];
    const newest = names
      .filter((name) => name.endsWith('.kvorum'))
      .sort()
      .at(-1);
    const isClaim = (name: string): boolean =>
      name.startsWith(`${newest}.continued`) && !this.files.has(name.replace('.continued', '.withdrawn'));
    return this.files.has(`${newest}.final`) && !names.some(isClaim);
  }

  /** A request takes effect even if the process of `env` has ended meanwhile. */
  open(env: Pick<Environment, 'after'>): Repository {
    const { files } = this;
    const request = <T>(name: string, effect: () => T): Promise<T> =>
      new Promise((resolve, reject) => {
        this.#time.schedule(this.delayMs(name), () => {
          if (this.isDown) return void env.after(1, () => reject(failure('unreachable', 'the bucket is down')));
          const result = effect();
          env.after(1, () => resolve(result));
        });
      });
    return {
      addressOf: (name) => `${BUCKET}/${name}`,
      async *list() {
        yield* await request('', () => [...files.keys()]);
      },
      async *read(name) {
        const file = await request(name, () => files.get(name));
        if (file === undefined) throw failure('refused', `${name} is missing`);
        yield file;
      },
      create: async (name) => {
        const parts: Buffer[] = [];
        return {
          write: async (bytes) => void parts.push(Buffer.from(bytes)),
          finish: () => request(name, () => void files.set(name, Buffer.concat(parts))),
          discard: () => Promise.resolve(),
        };
      },
      delete: (name) => request(name, () => void files.delete(name)),
      async *leftovers() {},
    };
  }
}
