/** Settings of a service as operators see them: values, defaults, and the code that reads them. */
import { textOf } from '../../base/utf8.ts';
import { bytes, type Client } from '../../client/index.ts';
import { ServiceKeys } from '../keys.ts';
import { foldersOf, nameOfPart, unlessForbidden } from '../names/known-names.ts';
import type { JsonSchema } from '../schema/schema-tree.ts';
import { readDeclaration, readInstanceDeclarations, type LiveSetting } from './declarations.ts';

/** Declaration of a setting by a running instance, or by the last start of a service. */
export interface SettingReader extends LiveSetting {
  /** Service that reads the setting. */
  readonly reader: string;
  readonly version: string | null;
  /** Null if no running instance of the reader declares the setting. */
  readonly instance: { readonly name: string; readonly lease: string } | null;
}

export interface OutdatedValue {
  readonly service: string;
  readonly instance: string;
  readonly version: string | null;
  /** Value that the instance uses in place of the stored one. */
  readonly value: unknown;
  readonly reason: string;
}

export interface SettingInfo {
  readonly name: string;
  /** `default`: no value is stored. `invalid`: the stored value is not JSON. */
  readonly source: 'stored' | 'default' | 'invalid';
  /** The stored value, or else the first default. The stored text if it is not JSON. */
  readonly value: unknown;
  /** Distinct defaults. Versions that run side by side may differ. */
  readonly defaults: readonly unknown[];
  /** Distinct schemas. Null stands for a schema without JSON form. */
  readonly schemas: readonly (JsonSchema | null)[];
  /** Services that declare the setting. Empty for a value that no code is known to read. */
  readonly readers: readonly string[];
  readonly outdated: readonly OutdatedValue[];
}

/** Reads the declared and the stored settings of a service, ordered by name. */
export async function listSettings(client: Client, service: string): Promise<SettingInfo[]> {
  const [readers, stored] = await Promise.all([readersOf(client, service), storedValues(client, service)]);
  const names = new Set([...readers.map(({ name }) => name), ...stored.keys()]);
  return [...names].toSorted().map((name) => {
    const own = readers.filter((reader) => reader.name === name);
    const defaults = distinct(own.map(({ initial }) => initial));
    const json = stored.get(name);
    return {
      name,
      ...(json === undefined ? { source: 'default', value: defaults[0] } : storedValueOf(json)),
      defaults,
      schemas: distinct(own.map(({ schema }) => schema)),
      readers: distinct(own.map(({ reader }) => reader)),
      outdated: own.flatMap(({ reader, instance, version, outdated }) =>
        outdated === undefined || instance === null
          ? []
          : { service: reader, instance: instance.name, version, value: outdated.inUse, reason: outdated.reason },
      ),
    };
  });
}

/**
 * Reads all declarations of the settings of a service, its own first. Declarations of services that
 * the caller may not read are missing.
 */
export async function readersOf(client: Client, service: string): Promise<SettingReader[]> {
  const others = ((await unlessForbidden(foldersOf(client, 'kit/s/'))) ?? []).filter((name) => name !== service);
  const readers = await declaredBy(client, service);
  for (const other of others) readers.push(...((await unlessForbidden(declaredBy(client, other))) ?? []));
  return readers.filter((reader) => reader.service === service);
}

/** Reads the settings that a service declares: by its running instances, and at its last start. */
export async function declaredBy(client: Client, reader: string): Promise<SettingReader[]> {
  const [last, instances] = await Promise.all([
    readDeclaration(client, reader),
    readInstanceDeclarations(client, reader),
  ]);
  const live = instances.flatMap(({ instance: name, lease, version, settings }) =>
    settings.map((setting) => ({ ...setting, reader, version, instance: { name, lease } })),
  );
  // After a rollback, the running instances count, and not the version that started last.
  const stopped = (last?.settings ?? [])
    .filter(({ service, name }) => !live.some((each) => each.service === service && each.name === name))
    .map((setting) => ({ ...setting, reader, version: last!.version, instance: null }));
  return [...live, ...stopped];
}

async function storedValues(client: Client, service: string): Promise<Map<string, string>> {
  const prefix = new ServiceKeys(service).settings;
  const values = new Map<string, string>();
  for await (const { key, value } of client.with(bytes).entries({ prefix })) {
    const name = nameOfPart(key.slice(prefix.length));
    if (name !== null) values.set(name, textOf(value) ?? `(${value.length} bytes)`);
  }
  return values;
}

function storedValueOf(json: string): Pick<SettingInfo, 'source' | 'value'> {
  try {
    return { source: 'stored', value: JSON.parse(json) };
  } catch {
    return { source: 'invalid', value: json };
  }
}

function distinct<T>(values: readonly T[]): T[] {
  return [...new Map(values.map((value) => [JSON.stringify(value), value])).values()];
}
