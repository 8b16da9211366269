/** The client of `kvorum kit` commands, which fail with exit code 3 for an unknown name. */
import type { Client } from '../src/client/index.ts';
import { withClient, type ClientValues } from './cluster-client.ts';

export interface KitNames {
  readonly service?: string | undefined;
  readonly topic?: string | undefined;
}

/** Like `withClient`, after `checkNames`. */
export async function withKit<T>(
  values: ClientValues,
  names: KitNames,
  use: (client: Client) => Promise<T>,
): Promise<T> {
  return await withClient(values, async (client) => {
    await checkNames(client, names);
    return await use(client);
  });
}

/** Rejects with ERR_NOT_FOUND, which lists the known names, if a name is unknown. */
export async function checkNames(client: Client, { service, topic }: KitNames): Promise<void> {
  const { checkService, checkTopic } = await import('../src/kit/names/known-names.ts');
  if (service !== undefined) await checkService(client, service);
  if (topic !== undefined) await checkTopic(client, topic);
}

/** Rejects with ERR_NOT_FOUND for a flow that the code lacks. Call it only if no run was found. */
export async function checkFlowName(client: Client, service: string, flow: string | undefined): Promise<void> {
  const { checkFlow } = await import('../src/kit/names/known-names.ts');
  if (flow !== undefined) await checkFlow(client, service, flow);
}
