/** Route of the feed: /v1/feed, all that a dashboard shows in one stream of server-sent events. */
import { textToKey } from '../../kv/keys.ts';
import { needKey, needRole } from '../../machine/access/needs.ts';
import type { Need } from '../../machine/access/policy.ts';
import { admitToShared } from '../../node/api/access/permission.ts';
import { VisibleDetails } from '../../node/api/access/visible-details.ts';
import { currentCaller, runAs } from '../../node/platform/caller.ts';
import { decodePercent } from '../request/percent.ts';
import { invalidOption, text, TIMEOUT } from '../request/query.ts';
import { sendStream } from '../request/lasting-replies.ts';
import type { RequestContext } from '../request/request-context.ts';
import { READS, type Route } from '../request/route.ts';
import { agentRulesOf, type NodeAccess } from '../../api/access.ts';
import type { KvorumNode } from '../../api/kvorum-node.ts';
import type { ServerContext } from '../server-context.ts';
import { feedHubOf, type FeedHub } from './feed-hub.ts';
import { FeedSource, positionOf, type FeedStart, type Position, type Subscription } from './feed-source.ts';
import { needsOfServices } from './service-list.ts';
import { isRefusal } from './topics.ts';

const TOPICS = ['cluster', 'stats', 'events', 'services', 'locks'];
const MAX_TOPICS = 32;
const KEY = 'key:';

const QUERY = {
  topics: text(`Comma-separated: ${TOPICS.join(', ')} (default: all these), and key:KEY with a percent-encoded key`),
  timeout: TIMEOUT,
};

interface Wanted {
  readonly name: string;
  /** Set for the topic of a key. */
  readonly key: string | null;
}

function openFeed(context: RequestContext): void {
  const { topics } = context.query(QUERY);
  const wanted = topicsOf(topics || TOPICS.join(','), context.server.node.limits.maxKeyBytes);
  const { 'last-event-id': last } = context.request.headers;
  const position =
    typeof last === 'string' && last !== ''
      ? positionOf(last, wanted.filter(({ name }) => name !== 'events').length)
      : null;
  context.settle(openSource(context.server, wanted, position), (self, source) => sendStream(self, source));
}

async function openSource(
  { node, access }: ServerContext,
  wanted: readonly Wanted[],
  position: Position | null,
): Promise<FeedSource> {
  const permission = await admitToShared(access, () => wanted.flatMap((topic) => needsOfTopic(topic, access)));
  await Promise.all(wanted.map((topic) => admitAtAgent(node, topic)));
  const caller = currentCaller();
  const visible = new VisibleDetails((needs) => access === null || runAs(caller, () => access.permits(needs)));
  // The streams of all callers share the topics, so the node reads them for itself.
  return await runAs(null, () => sourceOf(feedHubOf(node), wanted, position, { permission, visible }));
}

/** An agent may have cached the topic. A member decides, or else the last known rules. */
async function admitAtAgent(node: KvorumNode, topic: Wanted): Promise<void> {
  const rules = agentRulesOf(node);
  if (rules === null) return;
  try {
    await feedHubOf(node).probe(topic.name, topic.key);
  } catch (error) {
    const refusal = isRefusal(error) ? error : rules.refusal(needsOfTopic(topic, null));
    if (refusal !== null) throw refusal;
  }
}

/** Needs of the calls that have the same answers. */
function needsOfTopic({ name, key }: Wanted, access: NodeAccess | null): readonly Need[] {
  if (key !== null) return [needKey('read', textToKey(key))];
  if (name === 'cluster') return [];
  return name === 'services' ? needsOfServices(access) : needRole('monitor');
}

function topicsOf(given: string, maxKeyBytes: number): readonly Wanted[] {
  const names = [...new Set(given.split(',').filter((name) => name !== ''))];
  if (names.length === 0) throw invalidOption('topics', 'has no topic');
  if (names.length > MAX_TOPICS) throw invalidOption('topics', `has more than ${MAX_TOPICS} topics`);
  return names.map((name) => {
    if (TOPICS.includes(name)) return { name, key: null };
    if (!name.startsWith(KEY)) {
      throw invalidOption(
        'topics',
        `has the unknown topic "${name.slice(0, 64)}"; known are ${TOPICS.join(', ')}, key:KEY`,
      );
    }
    const key = decodePercent(name.slice(KEY.length));
    if (key === null || key === '' || Buffer.byteLength(key) > maxKeyBytes) {
      throw invalidOption('topics', `needs percent-encoded UTF-8 after "key:", at most ${maxKeyBytes} bytes`);
    }
    return { name: KEY + key, key };
  });
}

async function sourceOf(
  hub: FeedHub,
  wanted: readonly Wanted[],
  position: Position | null,
  reader: Pick<FeedStart, 'permission' | 'visible'>,
): Promise<FeedSource> {
  const names = wanted.map(({ name }) => name);
  const events = names.includes('events');
  const stats = names.includes('stats') ? await hub.stats() : null;
  if (events) {
    await hub.events.join().catch((error: unknown) => {
      hub.events.leave();
      throw error;
    });
  }
  const subscriptions: Subscription[] = wanted
    .filter(({ name }) => name !== 'events')
    .map(({ name, key }) => ({ event: key === null ? name : 'key', id: name, topic: hub.join(name, key) }));
  return new FeedSource(hub, { subscriptions, events, stats, position, ...reader });
}

export const FEED_ROUTES: readonly Route[] = [
  {
    ...READS,
    operationId: 'openFeed',
    method: 'GET',
    path: '/v1/feed',
    tag: 'cluster',
    summary: 'Follow several topics in one stream',
    description:
      'Server-sent events for dashboards. The name of an event is its topic, and its data the answer of the GET of that topic. ' +
      'Each state comes at once and after changes; a slow reader gets only the newest one. Reads are stale, so the feed works without a quorum. ' +
      'Heartbeats and errors as in a watch.',
    query: QUERY,
    headers: {
      'Last-Event-ID':
        'id of the last event that came, of any node: unchanged states are not sent again, and events continue. ' +
        'The events of the last two seconds are repeated: skip each known key',
    },
    answers: {
      200: {
        description: 'Events until either side ends it',
        content: [{ type: 'text/event-stream', schema: 'FeedEvent' }],
      },
    },
    handle: openFeed,
  },
];
