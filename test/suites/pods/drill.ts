/** The things that each drill is given. */
import type { Namespace } from './namespace.ts';

export interface Drill {
  readonly image: string;
  /** Image of the last release. */
  readonly previousImage: string;
  /** Image of MinIO. */
  readonly s3Image: string;
  /** Temporary folder. */
  readonly directory: string;
  /** Creates a namespace, which is deleted after the drill. */
  newNamespace(): Promise<Namespace>;
  /** Runs a step, and prints its title with the note that it returns. */
  step(title: string, run: () => Promise<string | void>): Promise<void>;
}
