/** Checks of the credentials of a cluster. */
import { isReplaced, type CredentialEnd, type LastUse } from '../../base/credential-ends.ts';
import { each, fail, names, secondsOf, warn, type Check } from './problems.ts';
import type { MemberVitals, Vital } from './vitals.ts';

/** Name, remedy and heading in the manual for each kind but the node's own certificate. */
const KINDS: Readonly<Record<string, readonly [what: string, remedy: string, section: string]>> = {
  authority: ['the authority', 'replace it, and the certificates that it has signed', 'Changing the CA'],
  client_certificate: ['a client certificate of', 'give its holder a new one', 'Expiry warnings'],
  token: ['a token of', 'write a new one into its file', 'Renewing a token'],
} satisfies Record<Exclude<CredentialEnd['kind'], 'certificate'>, readonly [string, string, string]>;

export const checkCertificates: Check = (facts) =>
  each(
    facts.nodes.filter(({ metrics }) => (metrics?.max('kvorum_tls_not_after_seconds') ?? null) !== null),
    'none must be renewed yet',
    ({ metrics }) => {
      if (metrics?.max('kvorum_tls_replacement_refused') !== 1) return null;
      const message = 'the files of --tls-cert and --tls-key cannot be used, the former certificate is served';
      return fail(message, 'replace them; the log of the node has the reason', 'KvorumCertificateRefused');
    },
    (node) => {
      const days = (node.metrics!.max('kvorum_tls_not_after_seconds')! - secondsOf(node, facts)) / 86_400;
      const warnAfter = node.metrics!.max('kvorum_credential_warn_after_seconds', 'kind="certificate"');
      if (warnAfter === null || secondsOf(node, facts) < warnAfter) return null;
      const message = `the certificate ${endOf(days * 86_400)}`;
      const help = 'run `kvorum init` and install its files, or replace the file of --tls-cert; no restart is needed';
      return (days < 0 ? fail : warn)(message, help, 'KvorumCertificateExpires');
    },
  );

/** Finds the authorities, tokens and client certificates that must be renewed. */
export const checkCredentials: Check = (facts) => {
  const nodes = facts.nodes.map((node) => ({ ...node, ends: endsOf(node) })).filter(({ ends }) => ends.size > 0);
  return each(nodes, 'no authority, token or client certificate in use ends soon', (node) =>
    [...node.ends].flatMap(([key, end]) => {
      const now = secondsOf(node, facts);
      // A service may have moved to another member with its new token.
      const elsewhere = nodes.flatMap(({ ends }) => ends.get(key) ?? []);
      if (now < end.warnAfterMs / 1000 || isReplaced(end, elsewhere)) return [];
      const [what, remedy, section] = KINDS[end.kind]!;
      const left = end.notAfterMs / 1000 - now;
      const command = end.kind === 'token' ? `, from \`kvorum access token ${end.name}\`` : '';
      const ofInit = key === 'token root' ? ', or run `kvorum init` for root.token' : '';
      const help = `${remedy}${command}${ofInit}: ${facts.manual(section, 'operate/credentials.md')}`;
      const problem = (left <= 0 ? fail : warn)(`${what} ${end.name} ${endOf(left)}`, help, 'KvorumCredentialExpires');
      return [{ ...problem, subjects: [key] }];
    }),
  );
};

export const checkAnonymous: Check = ({ nodes }) => {
  const open = nodes.filter(({ metrics }) => metrics?.max('kvorum_http_open_to_anonymous') === 1);
  if (open.length === 0) return null;
  const message = `at ${names(open)}, callers without a token may write all keys or remove members`;
  const help = 'remove the principal `anonymous` from the access policy, or limit it to some prefixes';
  return [warn(message, help, 'KvorumOpenToAnonymous')];
};

interface End extends LastUse {
  readonly kind: string;
  readonly name: string;
  readonly warnAfterMs: number;
}

/** Returns the credentials of a node by kind and name, such as `token orders`. */
function endsOf({ metrics }: MemberVitals): ReadonlyMap<string, End> {
  const read = (metric: Vital) => {
    const values = metrics?.all(metric) ?? [];
    const samples = metrics?.labels(metric) ?? [];
    return new Map(
      samples.map(({ kind = '', name = '' }, at) => [`${kind} ${name}`, { kind, name, ms: values[at]! * 1000 }]),
    );
  };
  const [warnings, idle] = [read('kvorum_credential_warn_after_seconds'), read('kvorum_credential_idle_seconds')];
  const ends = new Map<string, End>();
  for (const [key, { kind, name, ms: notAfterMs }] of read('kvorum_credential_not_after_seconds')) {
    const [warnAfterMs, idleMs] = [warnings.get(key)?.ms ?? notAfterMs, idle.get(key)?.ms ?? 0];
    if (Object.hasOwn(KINDS, kind)) ends.set(key, { kind, name, notAfterMs, warnAfterMs, idleMs });
  }
  return ends;
}

function endOf(leftSeconds: number): string {
  if (leftSeconds <= 0) return 'has expired';
  const hours = leftSeconds / 3600;
  if (hours < 2) return `expires in ${Math.ceil(leftSeconds / 60)} min`;
  return `expires in ${hours < 48 ? `${Math.floor(hours)} hours` : `${Math.floor(hours / 24)} days`}`;
}
