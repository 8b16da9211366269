/**
 * Gives commands the variables with which the members reach their bucket: those of the `kvorum.env`
 * beside the config file. They stay out of `process.env`, so no option and no child gets them.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';

import { readVariable } from '../../src/base/outside-text.ts';
import { messageOf } from '../../src/errors.ts';
import type { Variables } from '../../src/node/backup/repository/aws-credentials.ts';
import { FILES } from '../init/cluster-folder.ts';
import { parseEnvFile } from '../parsing/env-file.ts';

/** A caller with one of these has chosen its account or server. A mix would fit neither. */
const OWN_CHOICE =
  /^AWS_(?:ACCESS_KEY_ID|PROFILE|WEB_IDENTITY_TOKEN_FILE|CONTAINER_CREDENTIALS_\w+|ENDPOINT_URL(?:_S3)?)$/u;

export function bucketVariables(configFile: string | undefined, environment: Variables): Variables {
  const own = Object.entries(environment).filter(([name]) => readVariable(environment, name) !== undefined);
  if (configFile === undefined || own.some(([name]) => OWN_CHOICE.test(name))) return environment;
  try {
    const { variables } = parseEnvFile(readFileSync(path.join(path.dirname(configFile), FILES.environment)));
    return { ...variables, ...Object.fromEntries(own) };
  } catch (error) {
    // Only root can read /etc/kvorum.env. Another user may have a role.
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') console.error(`kvorum: warning: ${messageOf(error)}`);
    return environment;
  }
}
