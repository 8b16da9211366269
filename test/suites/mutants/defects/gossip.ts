/**
 * Defects in the gossip core (SWIM with Lifeguard's extensions): the state of members, and the
 * reactions to it.
 */
import { inArea } from '../types.ts';

const BROADCASTS = 'src/gossip/broadcasts.ts';
const EXCHANGE = 'src/gossip/push-pull.ts';
const GOSSIP = 'src/gossip/gossip.ts';
const NEIGHBOURHOOD = 'src/gossip/partial-view.ts';
const PROBE = 'src/gossip/probe.ts';
const SUSPICION = 'src/gossip/suspicion.ts';
const TABLE = 'src/gossip/table.ts';

/** Removes the assertion that would notice the defect. */
const RENEWED_BY_ANYTHING = {
  file: TABLE,
  find: "    invariant(update.incarnation > this.updateOf(slot).incarnation, 'What a member says of itself is not new');\n",
  replace: '',
};

export const gossip = inArea('gossip', [
  {
    name: 'refuted-under-the-same-incarnation',
    file: GOSSIP,
    about: 'A suspected member refutes with a larger incarnation (SWIM §4.2).',
    find: '#refute(details: Details, incarnation = this.#own.incarnation + 1): void {',
    replace: '#refute(details: Details, incarnation = this.#own.incarnation): void {',
    also: [RENEWED_BY_ANYTHING],
  },
  {
    name: 'older-word-replaces-a-newer-one',
    file: GOSSIP,
    about: 'Of two things that a member says of itself the one with the larger incarnation counts (SWIM §4.2).',
    find: '    if (known !== undefined && update.incarnation <= table.updateOf(known).incarnation) return;\n',
    replace: '',
    also: [RENEWED_BY_ANYTHING],
  },
  {
    name: 'accused-of-an-incarnation-gone-by',
    file: TABLE,
    about: 'A suspicion does not apply to later incarnations of the member (SWIM §4.2).',
    find: '    return incarnation >= this.updateOf(slot).incarnation;',
    replace: '    return true;',
  },
  {
    name: 'accused-of-an-incarnation-to-come',
    file: GOSSIP,
    about: 'Only the member itself raises its incarnation (SWIM §4.2).',
    find: '    if (incarnation > table.updateOf(slot).incarnation) return this.#keepEarly(slot, update);\n',
    replace: '',
  },
  {
    name: 'accusation-without-signature',
    file: GOSSIP,
    about: 'A suspicion is signed by its author.',
    find: '    if (!this.#verified(update, table.updateOf(author).peerId)) return;\n',
    replace: '',
  },
  {
    name: 'good-bye-without-signature',
    file: GOSSIP,
    about: 'Only the member itself can announce that it leaves.',
    find: '    if (!this.#verified(update, this.#table.updateOf(slot).peerId)) return;\n',
    replace: '',
  },
  {
    name: 'member-id-of-another',
    file: GOSSIP,
    about: 'A member id is derived from the peer id, whose key signs.',
    find: "    if (this.#options.idOf(update.peerId) !== update.id) return this.refuse('badIdentity');\n",
    replace: '',
  },
  {
    name: 'dead-by-hearsay',
    file: GOSSIP,
    about:
      'A member that is dead in a peer’s table is only suspected, because that may be outdated (memberlist, mergeState).',
    find: "    else if (kind === 'dead' && fromTable) this.#mergeRemoteState(slot, update, nowMs);\n",
    replace: '',
  },
  {
    name: 'confirmation-not-passed-on',
    file: GOSSIP,
    about: 'The first K independent suspicions are gossiped again (Lifeguard §IV.B).',
    find: '    this.#suspicions.confirm(slot, update.by);\n    this.#broadcasts.put(slot, update);\n',
    replace: '    this.#suspicions.confirm(slot, update.by);\n',
  },
  {
    name: 'stalled-process-accuses',
    file: GOSSIP,
    about: 'Missing answers during a pause of this process do not count against other members.',
    find: '    if (lateMs > this.#settings.stallMs) this.#stalled(lateMs);\n',
    replace: '',
  },
  {
    name: 'suspicion-not-shortened',
    file: SUSPICION,
    about: 'Each independent confirmation makes a suspicion end sooner (Lifeguard §IV.B).',
    find: 'suspicionMs(suspicion, suspicion.by.length - 1);',
    replace: 'suspicionMs(suspicion, 0);',
  },
  {
    name: 'confirmed-twice-by-the-same',
    file: SUSPICION,
    about: 'Confirmations are independent: each accuser counts once (Lifeguard §IV.B).',
    find: ' && !suspicion.by.includes(by);',
    replace: ';',
  },
  {
    name: 'health-never-gets-better',
    file: PROBE,
    about: 'A probe that is answered makes the local health better by one (Lifeguard §IV.A).',
    find: '      this.#context.awareness.apply(-1);\n',
    replace: '',
  },
  {
    name: 'nacks-not-counted',
    file: PROBE,
    about: 'Only the nacks that did not come count against this node (Lifeguard §IV.A).',
    find: 'awareness.apply(helpers > 0 ? helpers - probe.nacks.size : 1);',
    replace: 'awareness.apply(helpers > 0 ? helpers : 1);',
  },
  {
    name: 'nobody-else-is-asked-to-ping',
    file: PROBE,
    about: 'A member that does not answer is pinged by k others before it is suspected (SWIM §3.1).',
    find: '      settings.indirectProbes,\n',
    replace: '      0,\n',
  },
  {
    name: 'ack-of-anybody',
    file: PROBE,
    about: 'A probe is answered by its target, directly or through the requested helpers.',
    find: '      if (from !== probe.peerId && probe.helpers?.includes(from) !== true) return;\n',
    replace: '',
  },
  {
    name: 'suspect-is-not-told',
    file: PROBE,
    about: 'A ping to a suspect tells it first of all that it is suspected (Lifeguard §IV.C).',
    find: "const first = settings.buddy && claim?.kind === 'suspect' ? claim : undefined;",
    replace: 'const first = undefined;',
  },
  {
    name: 'left-is-taken-for-dead',
    file: TABLE,
    about: 'A member that has left has not failed.',
    find: '    this.#rank(slot, RANK[update.kind]);',
    replace: '    this.#rank(slot, Math.min(RANK.dead, RANK[update.kind]));',
  },
  {
    name: 'dead-are-never-asked-again',
    file: EXCHANGE,
    about: 'Known dead members are asked for ever, so that a split that is over becomes one cluster.',
    find: '      const slot = table.pickDead();',
    replace: '      const slot = null as number | null;',
  },
  {
    name: 'passed-on-for-ever',
    file: BROADCASTS,
    about: 'Each update is passed on λ log n times and no more (SWIM §4.1).',
    find: '      if (broadcast.transmits >= limit) this.#bySlot.delete(broadcast.slot);\n      else this.#tier(broadcast.transmits).push(broadcast);',
    replace: '      this.#tier(Math.min(broadcast.transmits, limit)).push(broadcast);',
  },
  {
    name: 'neighbours-of-one-side',
    file: NEIGHBOURHOOD,
    about: 'Partial views are mutual, or some members would be probed by no other.',
    find: '  let hash = mixed(left) ^ mixed(right);',
    replace: '  let hash = mixed(left) ^ right;',
  },
  {
    name: 'neighbours-of-before',
    file: NEIGHBOURHOOD,
    about: 'Partial views contain current members only.',
    find: '    if (this.#version !== version) {',
    replace: '    if (this.#version < 0) {',
  },
  {
    name: 'news-to-nobody-while-alone',
    file: GOSSIP,
    about: 'A member without a connected neighbour still sends its updates.',
    find: '    return linked.length > 0 ? linked : this.#partialView.pick(count, isTarget);',
    replace: '    return isLinked !== undefined ? linked : this.#partialView.pick(count, isTarget);',
  },
  {
    name: 'strangers-asked-for-help',
    file: NEIGHBOURHOOD,
    about: 'Common neighbours are the first choice for indirect probes.',
    find: 'fitting.filter((slot) => this.#areNeighbours(slot, target))',
    replace: 'fitting.filter((slot) => !this.#areNeighbours(slot, target))',
  },
]);
