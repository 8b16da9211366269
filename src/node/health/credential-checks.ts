/** Checks of the credentials of a cluster. */
import { each, fail, membersOf, names, secondsOf, warn, type Check, type Problem } from './problems.ts';

const CERTIFICATE_DAYS = 21;

export const checkCertificates: Check = (facts) =>
  each(
    facts.nodes.filter(({ metrics }) => (metrics?.max('kvorum_tls_not_after_seconds') ?? null) !== null),
    `valid for ${CERTIFICATE_DAYS} days or more`,
    ({ metrics }) => {
      if (metrics?.max('kvorum_tls_replacement_refused') !== 1) return null;
      const message = 'the files of --tls-cert and --tls-key cannot be used, the former certificate is served';
      return fail(message, 'replace them; the log of the node has the reason', 'KvorumCertificateRefused');
    },
    (node) => {
      const days = (node.metrics!.max('kvorum_tls_not_after_seconds')! - secondsOf(node, facts)) / 86_400;
      if (days >= CERTIFICATE_DAYS) return null;
      const message = days < 0 ? 'the certificate has expired' : `the certificate expires in ${Math.floor(days)} days`;
      const help = 'replace the file of --tls-cert; no restart is needed';
      return (days < 0 ? fail : warn)(message, help, 'KvorumCertificateExpires');
    },
  );

export const checkSecret: Check = ({ cluster, nodes, manual }) => {
  const members = membersOf(cluster);
  const steps = manual('Changing the secret', 'operations.md');
  const all = nodes.flatMap(({ name, metrics }) => {
    const secrets = metrics?.all('kvorum_secret_fingerprint') ?? [];
    return secrets.length === 0 ? [] : [{ name, secrets }];
  });
  if (all.length === 0) return null;
  const proved = new Set(all.map(({ secrets }) => secrets[0]!));
  const refused = [...proved].flatMap((secret): readonly Problem[] => {
    const lacking = all.filter(({ secrets }) => !secrets.includes(secret));
    if (lacking.length === 0) return [];
    const provers = all.filter(({ secrets }) => secrets[0] === secret);
    const message = `the first secret of ${names(provers)} is not accepted by ${names(lacking)}`;
    return [fail(message, `add it there, and delete no secret before: ${steps}`, 'KvorumSecretsDiffer')];
  });
  if (refused.length > 0) return refused;
  const sets = namesBy(all, ({ secrets }) => [...new Set(secrets)].toSorted((a, b) => a - b).join(' '));
  if (sets.length > 1) {
    const message = `the secrets of ${sets.join(' and of ')} differ`;
    return [
      fail(message, `write the same secrets on every node before the next step: ${steps}`, 'KvorumSecretsDiffer'),
    ];
  }
  const count = new Set(all[0]!.secrets).size;
  const unknown = members.filter(({ name }) => all.every((node) => node.name !== name));
  if (count === 1) return unknown.length === 0 ? 'one' : `one on ${names(all)}; other nodes were not checked`;
  if (unknown.length > 0) {
    const message = `${count} secrets are accepted by ${names(all)}; the secrets of ${names(unknown)} are unknown`;
    const help = 'delete no secret before all nodes are checked: name their HTTP addresses in --endpoints';
    return [warn(message, help)];
  }
  const message = `all nodes accept the same ${count} secrets`;
  if (proved.size > 1) {
    const first = namesBy(all, ({ secrets }) => `${secrets[0]}`).join(' and of ');
    const help = `put the new secret first in every file, and delete none before: ${steps}`;
    return [warn(`${message}, but the first ones of ${first} differ`, help)];
  }
  const help =
    'if the new one is first, delete the old one once `kvorum access show` lists no new use of old tokens, ' +
    `and \`kvorum://\` clients have the new one; else go on: ${steps}`;
  return [warn(`${message}, and prove the same one`, help)];
};

/** Returns the names of the nodes with the same key, for each key. */
function namesBy<T extends { readonly name: string }>(nodes: readonly T[], keyOf: (node: T) => string): string[] {
  const keys = new Set(nodes.map(keyOf));
  return Array.from(keys, (key) => names(nodes.filter((node) => keyOf(node) === key)));
}
