/** The kit of a release, for a service on the simulated cluster of this version. */
import path from 'node:path';
import { pathToFileURL } from 'node:url';

import { Client } from '../../../../src/client/client.ts';
import type * as kit from '../../../../src/kit/index.ts';
import type { ReleasedVersion } from '../../../support/processes/released-version.ts';

export async function releasedKit({ entry }: ReleasedVersion): Promise<typeof kit> {
  const load = (file: string): Promise<unknown> =>
    import(pathToFileURL(path.join(path.dirname(entry), '../src', file)).href);
  const released = (await load('client/client.ts')) as { readonly Client: object };
  // A simulated process has a client of this version, and the kit tells clients from URLs by class.
  Object.defineProperty(released.Client, Symbol.hasInstance, { value: (each: unknown) => each instanceof Client });
  return (await load('kit/index.ts')) as typeof kit;
}
