/** Views of the cluster, one from each endpoint. */
import { checkRelease } from '../../src/client/transport/node-answer.ts';
import type { Sickness } from '../../src/api/sicknesses.ts';
import type { Connection } from '../requests/client.ts';
import { errorOfAll, explainNoResource } from '../requests/unreachable.ts';

export interface Member {
  readonly id: string;
  readonly name: string;
  readonly peerId: string;
  readonly role: string;
  readonly addresses: readonly string[];
  readonly http: string | null;
  readonly https?: string;
  readonly health: string;
  readonly matchIndex: number | null;
  readonly appliedIndex: number | null;
  /** Null, like the next two fields, while the responding node has no link to the member. */
  readonly version: string | null;
  readonly featureLevel: number | null;
  readonly protocols: readonly [oldest: number, newest: number] | null;
  readonly sickness?: Sickness;
  readonly isSpare?: true;
  readonly isGone?: true;
}

/** Answer of `GET /v1/cluster`. */
export interface Cluster {
  readonly clusterId: string;
  readonly lineId?: string;
  /** Name of the node that answered. */
  readonly name: string;
  readonly leader: string | null;
  readonly term: number;
  readonly revision: number;
  readonly members: readonly Member[];
  readonly featureLevel: number;
  readonly wantedVoters?: number;
}

export interface View {
  readonly endpoint: URL;
  readonly cluster: Cluster;
}

/** Asks one node for its view. @throws KvorumError */
export async function clusterAt(connection: Connection, endpoint: URL): Promise<Cluster> {
  const { open, jsonOf, read } = await import('../requests/client.ts');
  const answer = await open(connection, endpoint, { method: 'GET', path: '/v1/cluster' }).catch((error: unknown) => {
    throw explainNoResource(error, [endpoint]);
  });
  const cluster = jsonOf(await read(answer, endpoint)) as Cluster;
  checkRelease(cluster, endpoint.origin);
  return cluster;
}

/** Returns the view with the highest term, which has the most recent leader and members. */
export function newestOf(views: readonly Cluster[]): Cluster | undefined {
  return views.toSorted((a, b) => b.term - a.term || b.revision - a.revision)[0];
}

/**
 * Returns the view of the leader if it is among the endpoints, because only the leader knows the
 * progress of the other members. Otherwise returns the newest view.
 * @throws KvorumError ERR_UNAVAILABLE
 */
export async function bestView(connection: Connection): Promise<Cluster> {
  return bestOf((await allViews(connection)).map(({ cluster }) => cluster));
}

export function bestOf(views: readonly Cluster[]): Cluster {
  const newest = newestOf(views) as Cluster;
  return views.find(({ name, leader, term }) => name === leader && term === newest.term) ?? newest;
}

/** An endpoint that has not sent its view. */
export interface Failure {
  readonly endpoint: URL;
  readonly error: unknown;
}

type Answers = Pick<MemberViews, 'views' | 'failures'>;

async function askAll(connection: Connection): Promise<Answers> {
  const answers = await Promise.all(
    connection.endpoints.map((endpoint) =>
      clusterAt(connection, endpoint).then(
        (cluster): View => ({ endpoint, cluster }),
        (error: unknown): Failure => ({ endpoint, error }),
      ),
    ),
  );
  return { views: answers.filter((each) => 'cluster' in each), failures: answers.filter((each) => 'error' in each) };
}

function viewsOf({ views, failures }: Answers): readonly View[] {
  if (views.length > 0) return views;
  throw errorOfAll(failures.map(({ error }) => error));
}

/**
 * Returns the views of all endpoints that answer, at least one.
 * @throws KvorumError ERR_UNAVAILABLE, or the refusal of a node
 */
export async function allViews(connection: Connection): Promise<readonly View[]> {
  return viewsOf(await askAll(connection));
}

export interface MemberViews {
  /** One for each node that has answered. */
  readonly views: readonly View[];
  readonly failures: readonly Failure[];
  /** Members that were not asked: the token would cross the network in clear text. */
  readonly clearText: readonly string[];
}

/**
 * Asks the given endpoints, and then the members that they know. If all endpoints are https://, the
 * token is sent to no http:// address.
 * @throws KvorumError ERR_UNAVAILABLE, or the refusal of a node
 */
export async function memberViews(connection: Connection): Promise<MemberViews> {
  const given = await askAll(connection);
  const views = viewsOf(given);
  const { members, wantedVoters } = newestOf(views.map(({ cluster }) => cluster))!;
  const isSecure = connection.endpoints.every(({ protocol }) => protocol === 'https:');
  const found = members.flatMap(({ name, http, https = null, health, isGone }) => {
    // The address of a lost instance may belong to another service, which must not get the token.
    if (isGone === true || (wantedVoters !== undefined && health === 'unreachable')) return [];
    const url = isSecure ? (https ?? http) : (http ?? https);
    return url === null || views.some(({ cluster }) => cluster.name === name) ? [] : [{ name, url: new URL(url) }];
  });
  const skipped = found.filter(({ url }) => isSecure && connection.token !== undefined && url.protocol !== 'https:');
  const endpoints = found.filter((member) => !skipped.includes(member)).map(({ url }) => url);
  const more = await askAll({ ...connection, endpoints });
  const byName = new Map([...views, ...more.views].map((view) => [view.cluster.name, view]));
  const failures = [...given.failures, ...more.failures];
  return { views: [...byName.values()], failures, clearText: skipped.map(({ name }) => name) };
}
