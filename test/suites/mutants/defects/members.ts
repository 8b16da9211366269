/**
 * Defects in the node's part of membership changes. The defects of the Raft core are in
 * membership.ts.
 */
import { inArea } from '../types.ts';

const ADMISSION = 'src/node/membership/admission-rules.ts';
const AGENTS = 'src/node/peers/agent-gate.ts';
const BOOTSTRAP = 'src/node/membership/bootstrap-decision.ts';
const CALLS = 'src/node/api/request-handler.ts';
const CHANGES = 'src/node/membership/change-plan.ts';
const DESK = 'src/node/membership/join-server.ts';
const DUTIES = 'src/node/membership/member-manager.ts';
const JOINING = 'src/node/membership/join-client.ts';
const MACHINE = 'src/machine/machine.ts';
const MEMBERSHIP = 'src/node/membership/member-change-handler.ts';
const JOINED = 'src/node/joined-node.ts';
const PORT = 'src/node/peer-port.ts';
const DISPATCHER = 'src/node/peer-dispatcher.ts';
const ROSTER = 'src/node/membership/member-connections.ts';
const UPGRADE = 'src/node/membership/upgrade-plan.ts';

export const members = inArea('members', [
  {
    name: 'change-answered-before-commit',
    file: MEMBERSHIP,
    about: 'A change of the members is answered when it is applied.',
    find: '          await this.#applied(result.index, result.term, deadline);\n',
    replace: '',
  },
  {
    name: 'change-answered-while-joint',
    file: MEMBERSHIP,
    about: 'A change of the members is done when its joint configuration is left.',
    find: '        if ((machine.configuration?.votersOutgoing.length ?? 0) === 0) return;',
    replace: '        return;',
  },
  {
    name: 'in-force-answered-as-done',
    file: MEMBERSHIP,
    about: 'A configuration in force may be uncommitted: an acknowledged change must not be cut off.',
    find: "        else if (!this.#isSettled) why = refused('changePending');\n",
    replace: '',
  },
  {
    name: 'deposed-leader-answers',
    file: MEMBERSHIP,
    about: 'A deposed leader may have an outdated configuration: it answers only after a confirmation (thesis §6.4).',
    find: '        else if (!isConfirmed) {',
    replace: '        else if (isConfirmed) {',
  },
  {
    name: 'change-of-another-leader-answered',
    file: MEMBERSHIP,
    about: 'A change that another leader has put something else in the place of was not done.',
    find: "        if (found !== term) throw new KvorumError('ERR_NO_LEADER', 'the leader changed, the change was dropped');\n",
    replace: '',
  },
  {
    name: 'promoted-without-a-configuration',
    file: MEMBERSHIP,
    about: 'A learner becomes a voter when it has the configuration that made it a member, or it would not vote.',
    find: 'return follower.match >= configurationIndex && commit',
    replace: 'return commit',
  },
  {
    name: 'promoted-before-it-has-caught-up',
    file: MEMBERSHIP,
    about: 'A learner becomes a voter when it has nearly caught up with the leader (thesis §4.2.1).',
    find: 'return follower.match >= configurationIndex && commit - follower.match <= CAUGHT_UP_ENTRIES;',
    replace: 'return commit >= follower.match;',
  },
  {
    name: 'goes-before-the-new-one-votes',
    file: CHANGES,
    about:
      'A member that is replaced under another name is removed in the joint change that makes its successor a voter.',
    find: 'const goes = named === undefined ? [] : [named];',
    replace: 'const goes = replaced === undefined ? [] : [replaced];',
  },
  {
    name: 'removed-identity-is-added-again',
    file: CHANGES,
    about: 'A removed identity cannot return: it may have forgotten its promises.',
    find: '  if (removed !== undefined) throw wasRemoved(removed);\n',
    replace: '',
  },
  {
    name: 'only-voter-is-removed',
    file: CHANGES,
    about: 'The last voter cannot be removed.',
    find: '  if (goes.length === 0 || voters.some((id) => !goes.some((one) => one.id === id))) return;',
    replace: '  if (goes.length <= voters.length) return;',
  },
  {
    name: 'copy-counts-as-its-member',
    file: ADMISSION,
    about: 'A copy of a member’s data directory never votes beside the member (ADR 0017).',
    find: 'return same !== undefined && same[1] !== id;',
    replace: 'return same === undefined && id === hello.name;',
  },
  {
    name: 'start-of-a-member-forgotten',
    file: PORT,
    about: 'A peer that loses power still knows the member from its copy (ADR 0017).',
    find: 'if (history.stage(env.now())) options.staged();',
    replace: '',
  },
  {
    name: 'copy-of-a-running-member-takes-its-place',
    file: 'src/node/peers/process-conflicts.ts',
    about: 'A copy that was made while the member ran never takes its place (ADR 0017).',
    find: '|| other === process)',
    replace: '|| other === process || bootEpoch > 0)',
  },
  {
    name: 'restarted-copy-forgets-where-it-differs',
    file: 'src/node/identity/starts.ts',
    about: 'A copy that is refused and restarted for ever is refused for ever (ADR 0017).',
    find: 'const keepsId = store.node.get(REFUSED) === true && before.length > 0;',
    replace: 'const keepsId = store.node.get(REFUSED) === null;',
  },
  {
    name: 'removed-member-is-let-in',
    file: ADMISSION,
    about: 'A member that was removed while it was down is refused with that reason (ADR 0009).',
    find: 'const gone = context.removed.find(({ id }) => id === hello.id);',
    replace: "const gone = context.removed.find(({ id }) => id === '');",
  },
  {
    name: 'removed-member-keeps-its-links',
    file: ROSTER,
    about: 'A removed member that did not learn of it from the log gets a message, and is disconnected (ADR 0009).',
    find: '    this.#removed = committed.removed;\n',
    replace: '',
  },
  {
    name: 'removed-with-the-joint-configuration',
    file: MACHINE,
    about: 'A leaving member votes until the joint configuration is left, and runs until then (thesis §4.3).',
    find: 'const removed = memberMap.removed.filter((member) => !votes(member));',
    replace: 'const { removed } = memberMap;',
  },
  {
    name: 'removed-member-goes-at-once',
    file: DUTIES,
    about: 'A removed member runs for another moment, so that the others learn that it has C_new.',
    find: '      if (isTransferring || waited < REMOVED_STOP_DELAY_MS) return;\n',
    replace: '',
  },
  {
    name: 'only-asks-those-it-was-given',
    file: JOINING,
    about: 'A joining node asks the current members, not only the configured ones.',
    find: '    if (contacts.length > 0) this.#dial(contacts);\n',
    replace: '',
  },
  {
    name: 'joined-before-it-is-on-disk',
    file: JOINING,
    about: 'A new member stores its membership.',
    find: '      stageClusterMap(store, map);\n',
    replace: '',
  },
  {
    name: 'token-expires-at-the-door-only',
    file: DESK,
    about: 'A node with a join token must send its join request before the token expires.',
    find: '    if (this.#options.wallTime() > expiresMs + TOKEN_CLOCK_TOLERANCE_MS) {',
    replace: '    if (this.#options.wallTime() > Infinity && expiresMs > TOKEN_CLOCK_TOLERANCE_MS) {',
  },
  {
    name: 'asks-to-be-more-than-it-said-at-the-door',
    file: DESK,
    about: 'A node with a join token is added with the role that admission has determined, not with a later one.',
    find: 'if (hello === undefined || fieldsOf(hello).join !== role) {',
    replace: 'if (hello === undefined || fieldsOf(hello).join === null) {',
  },
  {
    name: 'bearer-speaks-as-a-member',
    file: DISPATCHER,
    about: 'A connection with a join token permits only a join request.',
    find: "if (credential.type === 'token' && !(channel === 'client' && frame[0] === FRAME.join)) {",
    replace: "if (credential.type === 'token' && channel === 'gossip') {",
  },
  {
    name: 'agent-speaks-raft',
    file: AGENTS,
    about: 'Agents have no part in Raft.',
    find: "      channel === 'raft' || channel === 'snapshot' ||",
    replace: "      channel === 'snapshot' ||",
  },
  {
    name: 'agent-key-admits-a-voter',
    file: 'src/node/membership/peer-admission.ts',
    about: 'The bearer of the agent key is admitted as an agent only.',
    find: "if (credential.type === 'agentKey' && !isAgent(hello)) {",
    replace: "if (credential.type === 'agentKey' && isClient(hello)) {",
  },
  {
    name: 'agent-is-given-the-secret',
    file: DESK,
    about: 'The data directory of an agent holds no secret of the cluster.',
    find: "const credential = frame.role === 'agent'",
    replace: "const credential = frame.role === 'learner'",
  },
  {
    name: 'dead-voter-is-removed',
    file: JOINED,
    about: 'Gossip is a hint: it never changes the voters.',
    find: "const isLeader = event === 'dead' && replica.softState.leader === id;",
    replace: `const isLeader = event === 'dead' && replica.softState.leader === id;
          if (event === 'dead') {
            const context = replica.core.status().configuration.context as { members: { id: string }[] };
            const rest = context.members.filter((member) => member.id !== id);
            replica.proposeConfig({ changes: [{ id, to: 'removed' }], context: { ...context, members: rest } });
          }`,
  },
  {
    name: 'upgrade-without-an-older-member',
    file: UPGRADE,
    about: 'An upgrade is finished when every member supports the new feature level.',
    find: 'featureLevel !== null && featureLevel < level',
    replace: 'featureLevel !== null && featureLevel < current',
  },
  {
    name: 'new-cluster-at-the-highest-level',
    file: BOOTSTRAP,
    about: 'A new cluster has the feature level that all first members support.',
    find: 'return Math.min(',
    replace: 'return Math.max(',
  },
  {
    name: 'command-before-its-level',
    file: CALLS,
    about: 'A command above the feature level of the cluster is never proposed.',
    find: 'if (featureLevel > this.machine.featureLevel) return this.#proposeIfUpgraded(operation, options, by);',
    replace: '',
  },
  {
    name: 'roll-call-without-an-entry',
    file: 'src/node/membership/roll-call.ts',
    about: 'A voter proves its disk by an entry that was appended for the change.',
    find: 'isOwnEntry: false,',
    replace: 'isOwnEntry: true,',
  },
  {
    name: 'unlinked-voter-is-fit',
    file: 'src/node/replica/voter-fitness.ts',
    about: 'A voter that reaches only the leader is no reserve.',
    find: 'missing > 0 && 2 * missing >= others.length',
    replace: 'missing > others.length',
  },
  {
    name: 'learner-replaces-a-voter',
    file: CHANGES,
    about: 'A learner replaces a voter only with a vote of its own.',
    find: '    if (awaitsPromotion(membership, record)) continue;\n',
    replace: '',
  },
  {
    name: 'unnamed-successor-is-chosen',
    file: 'src/node/replica/transfer.ts',
    about: 'Only a member that the operator has named keeps the lead for that reason.',
    find: 'if (member !== undefined) this.#options.hosts',
    replace: 'this.#options.hosts',
  },
  {
    name: 'stalled-repair-changes-its-donor',
    file: 'src/node/replica/repair/repairer.ts',
    about: 'A repair goes on at its donor after a short stall of the link.',
    find: 'const stalledDonor = this.#stalledDonor();',
    replace: 'const stalledDonor = null as NodeId | null;',
  },
]);
