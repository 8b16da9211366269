/** The `AWS_*` variables of tests. With them, no request leaves this machine. */
import { devNull } from 'node:os';

/** Turns off all sources of credentials, and points to a closed port. Every test run has them. */
export const NO_AWS = {
  AWS_ENDPOINT_URL: 'http://127.0.0.1:1',
  AWS_EC2_METADATA_DISABLED: 'true',
  AWS_EC2_METADATA_SERVICE_ENDPOINT: 'http://127.0.0.1:1',
  AWS_CONFIG_FILE: devNull,
  AWS_SHARED_CREDENTIALS_FILE: devNull,
} as const;

export const KEYS = { accessKeyId: 'TESTACCESSKEYID', secretAccessKey: 'test/secret+access=key' } as const;

/** Returns the variables for a server on loopback. They override those of the developer. */
export function variablesFor(url: string): Readonly<Record<string, string>> {
  return {
    ...NO_AWS,
    AWS_ENDPOINT_URL: url,
    AWS_ENDPOINT_URL_S3: url,
    AWS_REGION: 'us-east-1',
    AWS_ACCESS_KEY_ID: KEYS.accessKeyId,
    AWS_SECRET_ACCESS_KEY: KEYS.secretAccessKey,
    AWS_SESSION_TOKEN: '',
    AWS_PROFILE: '',
  };
}
