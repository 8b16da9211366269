/**
 * Finds credentials for S3 where the SDKs of AWS look for them. The first source that is configured
 * counts, so a broken one never falls back to another identity:
 *
 * 1. the keys in the environment
 * 2. a web identity, as of a service account of Kubernetes
 * 3. a profile in the shared credentials file
 * 4. the endpoint of a container, as of ECS or EKS Pod Identity
 * 5. the metadata of an EC2 instance, version 2
 *
 * No error contains the answer of a source, since that may be a credential.
 */
import { readFile } from 'node:fs/promises';
import { homedir } from 'node:os';
import path from 'node:path';
import { cleanText, cleanVariable } from '../../../base/user-input.ts';
import { messageOf } from '../../../errors.ts';
import { exchange, fieldOf, textOf, type Exchange } from './http-exchange.ts';
import { failure, reasonOf } from './repository.ts';

export type Variables = Readonly<Record<string, string | undefined>>;

export interface AwsCredentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string;
}

const IDLE_MS = 10_000;
/** Most machines have no metadata service, and a command should say so soon. */
const METADATA_IDLE_MS = 2000;

/** Returns the first of these variables that is set, without quotes and white space. */
export function variableOf(variables: Variables, ...names: readonly string[]): string | undefined {
  return names.map((name) => cleanVariable(variables, name)).find((value) => value !== undefined);
}

/** Like `variableOf`, for a URL. Throws ERR_CONFIG, without the text: it may have a password. */
export function urlOf(variables: Variables, ...names: readonly string[]): URL | undefined {
  const name = names.find((each) => variableOf(variables, each) !== undefined);
  if (name === undefined) return undefined;
  const url = URL.parse(variableOf(variables, name)!);
  if (url !== null && /^https?:$/u.test(url.protocol) && url.username === '' && url.password === '') return url;
  throw failure('refused', `${name} must be a URL such as https://s3.example.com, without user and password`);
}

export function awsHostOf(service: string, region: string): string {
  return `${service}.${region}.amazonaws.com${region.startsWith('cn-') ? '.cn' : ''}`;
}

export interface CredentialSearch {
  readonly variables: Variables;
  readonly region: string;
  readonly ca: Buffer | undefined;
  readonly signal: AbortSignal | undefined;
}

/** Returns null if the source is not configured. */
type Source = (search: CredentialSearch) => Promise<AwsCredentials | null>;

const SOURCES: Readonly<Record<string, Source>> = {
  'AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY': fromEnvironment,
  'the web identity': fromWebIdentity,
  'the shared credentials file': fromProfile,
  'the endpoint of the container': fromContainer,
  'the instance metadata': fromInstance,
};

export async function findCredentials(search: CredentialSearch): Promise<AwsCredentials> {
  const advice = 'set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the machine a role';
  for (const [name, source] of Object.entries(SOURCES)) {
    const found = await source(search).catch((error: unknown) => {
      if (reasonOf(error) !== null) throw error;
      throw failure('credentials', `cannot get credentials for S3 from ${name}: ${messageOf(error)}; ${advice}`);
    });
    if (found !== null) return found;
  }
  throw failure('credentials', `there are no credentials for S3: ${advice}`);
}

/** Checks the form, because the error of an invalid header would show its value. */
function checked(accessKeyId: unknown, secretAccessKey: unknown, sessionToken: unknown): AwsCredentials {
  const isKey = (value: unknown): value is string => typeof value === 'string' && /^[ -~]+$/u.test(value);
  if (!isKey(accessKeyId) || !isKey(secretAccessKey)) throw new Error('a key is missing or malformed');
  if (sessionToken === undefined || sessionToken === '') return { accessKeyId, secretAccessKey };
  if (!isKey(sessionToken)) throw new Error('the session token is malformed');
  return { accessKeyId, secretAccessKey, sessionToken };
}

async function fromEnvironment({ variables }: CredentialSearch): Promise<AwsCredentials | null> {
  const names = ['AWS_ACCESS_KEY_ID', 'AWS_SECRET_ACCESS_KEY', 'AWS_SESSION_TOKEN'];
  const [id, secret, token] = names.map((name) => variableOf(variables, name));
  return id === undefined && secret === undefined ? null : checked(id, secret, token);
}

async function fromWebIdentity({ variables, region, ca, signal }: CredentialSearch): Promise<AwsCredentials | null> {
  const file = variableOf(variables, 'AWS_WEB_IDENTITY_TOKEN_FILE');
  if (file === undefined) return null;
  const role = variableOf(variables, 'AWS_ROLE_ARN');
  if (role === undefined) throw new Error('AWS_ROLE_ARN is not set');
  const body = new URLSearchParams({
    Action: 'AssumeRoleWithWebIdentity',
    Version: '2011-06-15',
    RoleArn: role,
    RoleSessionName: variableOf(variables, 'AWS_ROLE_SESSION_NAME') ?? 'kvorum',
    WebIdentityToken: await readText(file),
  }).toString();
  const given = urlOf(variables, 'AWS_ENDPOINT_URL_STS', 'AWS_ENDPOINT_URL');
  const url = given ?? new URL(`https://${awsHostOf('sts', region)}`);
  const headers = { 'content-type': 'application/x-www-form-urlencoded' };
  const xml = await ask({ method: 'POST', url, headers, body, idleMs: IDLE_MS, ca, signal });
  return checked(fieldOf(xml, 'AccessKeyId'), fieldOf(xml, 'SecretAccessKey'), fieldOf(xml, 'SessionToken'));
}

async function fromProfile({ variables }: CredentialSearch): Promise<AwsCredentials | null> {
  const givenFile = variableOf(variables, 'AWS_SHARED_CREDENTIALS_FILE');
  const givenProfile = variableOf(variables, 'AWS_PROFILE');
  const text = await readText(givenFile ?? path.join(homedir(), '.aws', 'credentials')).catch((error: unknown) => {
    // The user of a service often has no home, or may not read it.
    if (givenFile === undefined && givenProfile === undefined) return '';
    throw error;
  });
  const profile = givenProfile ?? 'default';
  const fields = new Map<string, string>();
  let section = '';
  // As in the SDK for JavaScript, a comment begins with # or ; after white space.
  for (const line of text.split('\n').map((each) => each.split(/\s[#;]/u)[0]!.trim())) {
    section = /^\[(.*)\]/u.exec(line)?.[1]?.trim() ?? section;
    const [, name, value = ''] = /^(\w+)\s*=(.*)$/u.exec(line) ?? [];
    if (section === profile && name !== undefined) fields.set(name.toLowerCase(), cleanText(value).text);
  }
  if (!fields.has('aws_access_key_id')) {
    if (givenProfile === undefined) return null;
    throw new Error(`the profile ${profile} has no aws_access_key_id`);
  }
  return checked(fields.get('aws_access_key_id'), fields.get('aws_secret_access_key'), fields.get('aws_session_token'));
}

async function fromContainer({ variables, signal }: CredentialSearch): Promise<AwsCredentials | null> {
  const relative = variableOf(variables, 'AWS_CONTAINER_CREDENTIALS_RELATIVE_URI');
  const url =
    relative === undefined
      ? urlOf(variables, 'AWS_CONTAINER_CREDENTIALS_FULL_URI')
      : new URL(`http://169.254.170.2/${relative.replace(/^\//u, '')}`);
  if (url === undefined) return null;
  const file = variableOf(variables, 'AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE');
  const token = file === undefined ? variableOf(variables, 'AWS_CONTAINER_AUTHORIZATION_TOKEN') : await readText(file);
  const headers = token === undefined ? {} : { authorization: token };
  return fromJson(await ask({ method: 'GET', url, headers, idleMs: IDLE_MS, isDirect: true, signal }));
}

async function fromInstance({ variables, signal }: CredentialSearch): Promise<AwsCredentials | null> {
  if (variableOf(variables, 'AWS_EC2_METADATA_DISABLED')?.toLowerCase() === 'true') return null;
  const base = urlOf(variables, 'AWS_EC2_METADATA_SERVICE_ENDPOINT') ?? new URL('http://169.254.169.254');
  const request = (method: string, at: string, headers: Readonly<Record<string, string>>): Promise<string> =>
    ask({ method, url: new URL(`/latest/${at}`, base), headers, idleMs: METADATA_IDLE_MS, isDirect: true, signal });
  const token = await request('PUT', 'api/token', { 'x-aws-ec2-metadata-token-ttl-seconds': '60' });
  const headers = { 'x-aws-ec2-metadata-token': token };
  const roles = 'meta-data/iam/security-credentials/';
  const [role = ''] = (await request('GET', roles, headers)).split('\n');
  return fromJson(await request('GET', roles + role.trim(), headers));
}

function fromJson(text: string): AwsCredentials {
  let fields: Readonly<Record<string, unknown>>;
  try {
    fields = { ...(JSON.parse(text) as object) };
  } catch {
    // The message of the parser quotes the text.
    throw new Error('the answer is not JSON');
  }
  return checked(fields['AccessKeyId'], fields['SecretAccessKey'], fields['Token']);
}

async function readText(file: string): Promise<string> {
  return cleanText(await readFile(file, 'utf8')).text;
}

async function ask(request: Exchange): Promise<string> {
  const response = await exchange(request);
  const text = await textOf(response);
  if (response.statusCode === 200) return text;
  const code = /^\w{1,60}$/u.exec(fieldOf(text, 'Code'))?.[0] ?? '';
  throw new Error(`${request.url.origin} answered ${response.statusCode} ${code}`.trim());
}
