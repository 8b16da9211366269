/** Defects in the admission of peers and the order of messages. */
import { inArea } from '../types.ts';

const HANDSHAKE = 'src/transport/handshake/handshake.ts';
const PROOF = 'src/transport/handshake/proof.ts';
const TOKENS = 'src/transport/handshake/join-token.ts';
const LINKS = 'src/transport/base-transport.ts';
const NAMES = 'src/base/name-resolver.ts';
const MEMBERS = 'src/node/membership/admission-rules.ts';
const BOOTSTRAP = 'src/node/membership/bootstrap-decision.ts';

export const transport = inArea('transport', [
  {
    name: 'silent-names-take-both-threads',
    file: NAMES,
    about: 'A lookup overtakes only if the name server answers for its name.',
    find: 'does && start()',
    replace: 'start()',
  },
  {
    name: 'healthy-name-waits-for-silent',
    file: NAMES,
    about: 'A healthy name does not wait for the lookup of a silent one.',
    find: 'if (!wasSilent && this.#queue.has(start))',
    replace: 'if (wasSilent && this.#queue.has(start))',
  },
  {
    name: 'connection-lists-all-others',
    file: 'src/transport/libp2p/libp2p-host.ts',
    about: 'A new connection costs the same beside any number of others.',
    find: 'emptyPeerStore, uncountedConnections }',
    replace: 'emptyPeerStore }',
  },
  {
    name: 'wrong-cluster-admitted',
    file: MEMBERS,
    about: 'A node of another cluster is sent away with a word that says so.',
    find: `is not a wiped n1 of this one.
  if (hello.clusterId !== null && hello.clusterId !== clusterId)`,
    replace: `is not a wiped n1 of this one.
  if (hello.clusterId === clusterId && hello.clusterId === null)`,
  },
  {
    name: 'wiped-member-admitted',
    file: MEMBERS,
    about: 'A wiped node comes back under a new id and never votes under the old one.',
    find: 'if (named !== undefined) {',
    replace: "if (named !== undefined && hello.peerId !== '') return { ok: true };\n  if (named !== undefined) {",
  },
  {
    name: 'old-copy-admitted',
    file: MEMBERS,
    about: 'An old copy of a disk lacks acknowledged entries.',
    find: 'last < index ? { last, index }',
    replace: 'last < 0 ? { last, index }',
  },
  {
    name: 'earlier-boot-admitted',
    file: MEMBERS,
    about: 'A boot epoch below the last one seen is that of an old copy.',
    find: 'if (hello.bootEpoch < remembered.bootEpoch) {',
    replace: 'if (hello.bootEpoch < 0) {',
  },
  {
    name: 'proof-not-compared',
    file: HANDSHAKE,
    about: 'Each side proves that it knows the cluster secret.',
    find: 'timingSafeEqual(mac, this.#mac(each, prover))',
    replace: 'each !== null',
  },
  {
    name: 'proof-can-be-replayed',
    file: PROOF,
    about: 'A proof covers the nonces of both sides.',
    find: '[context, role, dialer.nonce, listener.nonce, dialer.peerId, listener.peerId]',
    replace: '[context, role, dialer.peerId, listener.peerId]',
  },
  {
    name: 'proof-can-be-sent-back',
    file: PROOF,
    about: 'A proof covers the role of its maker.',
    find: '[context, role, dialer.nonce,',
    replace: '[context, dialer.nonce,',
  },
  {
    name: 'proof-can-be-relayed',
    file: PROOF,
    about: 'A proof covers the peer ids that noise authenticated.',
    find: 'listener.nonce, dialer.peerId, listener.peerId]',
    replace: 'listener.nonce]',
  },
  {
    name: 'token-signed-by-nobody',
    file: TOKENS,
    about: 'The key of a join token is derived from its claims and the secret: a changed claim has another key.',
    find: '.update(CONTEXT).update(claimsBytes).digest()',
    replace: '.update(CONTEXT).digest()',
  },
  {
    name: 'expired-token-admitted',
    file: TOKENS,
    about: 'An expired join token admits no node.',
    find: 'if (wallMs <= claims.expiresMs + TOKEN_CLOCK_TOLERANCE_MS) return null;',
    replace: 'if (wallMs !== -1) return null;',
  },
  {
    name: 'token-of-another-role-admitted',
    file: HANDSHAKE,
    about: 'A join token admits a node only with the role in its claims.',
    find: "if (reason !== null) return { ok: false, code: 'ERR_BAD_TOKEN', message: reason };",
    replace: '',
  },
  {
    name: 'speaks-for-another',
    file: HANDSHAKE,
    about: 'The identity of a peer is the one that noise has authenticated, not the one in its Hello.',
    find: "if (hello.peerId !== this.#options.remotePeerId) return this.#malformed('wrong peer id');",
    replace: '',
  },
  {
    name: 'both-sides-keep-another-link',
    file: LINKS,
    about: 'Of two connections dialled at once both sides keep the same one.',
    find: 'return oneEpoch === otherEpoch ? one.number > other.number : oneEpoch > otherEpoch;',
    replace: 'return false;',
  },
  {
    name: 'frames-of-two-links-mixed',
    file: LINKS,
    about: 'Frames are taken from the connection that counts only.',
    find: 'if (state?.current !== link || this.closing) return;',
    replace: 'if (state === undefined || this.closing) return;',
  },
  {
    name: 'outranked-link-taken-up-again',
    file: LINKS,
    about: 'A connection is preferred once or never: duplicates end with the preferred one.',
    find: '    for (const duplicate of Array.from(state.links)) duplicate.close();\n',
    replace: `    const next = state.links.at(-1);
    if (next !== undefined) {
      state.current = next;
      this.#emit({ type: 'up', peer: state.peer });
      return;
    }
`,
  },
  {
    name: 'answer-of-an-earlier-dial',
    file: 'src/transport/reconnect.ts',
    about: 'The result of a dial says nothing about the process after a later dial.',
    find: ' && target.dials === dial',
    replace: '',
  },
  {
    name: 'claimed-address-believed',
    file: 'src/transport/reconnect.ts',
    about: 'Where a peer says that it is another may be.',
    find: '    if (this.#targets.get(target.address) === target) this.#checkClaim(target, id, CHECK_CLAIM_MS);\n',
    replace: '',
  },
  {
    name: 'message-of-another-cluster',
    file: 'src/node/replica/wire.ts',
    about: 'Every frame carries the cluster id.',
    find: "  if (bytes.compare(cluster, 0, 8, 8, 16) !== 0) throw malformed('of another cluster');\n",
    replace: '',
  },
  {
    name: 'adopts-before-all-are-bound',
    file: BOOTSTRAP,
    about:
      'A cluster is formed when every first member has bound itself to the same map, on disk (docs/adr/README.md#d13).',
    find: "if (unbound.length === 0) return { type: 'adopt',",
    replace: "if (missing.length === 0) return { type: 'adopt',",
  },
  {
    name: 'late-token-link-kept',
    file: LINKS,
    about: 'A token handshake that ends after the node has got the secret makes no link: its frames would be ignored.',
    find: 'if (link.bearsToken && !this.#bearsToken()) {',
    replace: 'if (link.bearsToken && link.wanted) {',
  },
  {
    name: 'token-link-outranks-secret',
    file: LINKS,
    about: 'A link by the secret is not given up for one by a token.',
    find: 'if (isByToken(one) !== isByToken(other)) return isByToken(other);',
    replace: '',
  },
  {
    name: 'token-links-hung-up-with-all',
    file: LINKS,
    about: 'A node that closes its token connections keeps the one by the secret.',
    find: 'if (isByToken(link)) link.close();',
    replace: 'link.close();',
  },
]);
