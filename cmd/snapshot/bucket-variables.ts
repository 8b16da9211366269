/**
 * Gives commands the variables with which the members reach their bucket: those of the `kvorum.env`
 * beside the config file. Only its `AWS_*` variables count, so that no option changes.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';

import { readVariable } from '../../src/base/user-input.ts';
import { messageOf } from '../../src/errors.ts';
import { hasScheme, parseBucketAddress } from '../../src/node/options/backup-options.ts';
import { ClusterFolder, FILES, isClusterFolder, MEMBER_CONFIG } from '../init/cluster-folder.ts';
import { parseEnvFile } from '../parsing/env-file.ts';
import { parseJsonFile } from '../parsing/json-reader.ts';

type Variables = Readonly<Record<string, string | undefined>>;

/** A caller with one of these has chosen its account or server. A mix would fit neither. */
const OWN_CHOICE =
  /^AWS_(?:ACCESS_KEY_ID|PROFILE|SHARED_CREDENTIALS_FILE|WEB_IDENTITY_TOKEN_FILE|CONTAINER_CREDENTIALS_\w+|ENDPOINT_URL(?:_S3)?)$/u;

/** Returns the variables to add to `environment`. */
export function bucketVariables(bucket: string, configFile: string | undefined, environment: Variables): Variables {
  const isSet = (name: string): boolean => readVariable(environment, name) !== undefined;
  if (configFile === undefined || Object.keys(environment).some((name) => OWN_CHOICE.test(name) && isSet(name)))
    return {};
  try {
    const { variables } = parseEnvFile(readFileSync(path.join(path.dirname(configFile), FILES.environment)));
    const buckets = bucketsOfMembers(configFile, variables);
    // A job that copies to a second bucket must not get the members' server.
    if (buckets.length > 0 && !buckets.includes(bucket)) return {};
    return Object.fromEntries(Object.entries(variables).filter(([name]) => name.startsWith('AWS_') && !isSet(name)));
  } catch (error) {
    // Only root can read /etc/kvorum.env. Another user may have a role.
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') console.error(`kvorum: warning: ${messageOf(error)}`);
    return {};
  }
}

function bucketsOfMembers(configFile: string, variables: Variables): readonly string[] {
  const folder = path.dirname(configFile);
  const names = isClusterFolder(folder) ? new ClusterFolder(folder).memberNames() : [];
  const files = [configFile, ...names.map((name) => path.join(folder, name, MEMBER_CONFIG))];
  const places = files.map((file) => (parseJsonFile(readFileSync(file)) as { backupTo?: string }).backupTo);
  return [variables['KVORUM_BACKUP_TO'], ...places].flatMap((place = '') =>
    hasScheme(place) ? parseBucketAddress(place).bucket : [],
  );
}
