/** Sums up what each member has counted under the access policy, for `kvorum access show`. */
import type { AccessAnswer, AccessRefusal, OldSecretUse } from '../../src/api/access.ts';
import { membersOf } from '../../src/node/health/problems.ts';
import { callJson, type Connection } from '../requests/client.ts';
import { memberViews, newestOf } from '../output/cluster-view.ts';

export interface AccessSurvey extends AccessAnswer {
  /** Members whose counts are missing. */
  readonly notReached: readonly string[];
}

/** @throws KvorumError if no member tells its policy */
export async function surveyAccess(connection: Connection): Promise<AccessSurvey> {
  const ask = async (asked: Connection): Promise<AccessAnswer> =>
    (await callJson(asked, { method: 'GET', path: '/v1/access' })) as AccessAnswer;
  // This call has the usual retries and errors.
  const first = await ask(connection);
  const { views } = await memberViews(connection);
  const members = membersOf(newestOf(views.map(({ cluster }) => cluster))!);
  const results = await Promise.all(
    members.map(async ({ name }) => {
      const endpoint = views.find(({ cluster }) => cluster.name === name)?.endpoint;
      // A member that fails is named as not reached.
      return endpoint === undefined ? null : await ask({ ...connection, endpoints: [endpoint] }).catch(() => null);
    }),
  );
  const answers = results.filter((answer) => answer !== null);
  return {
    ...first,
    refusals: summed(answers.flatMap(({ refusals }) => refusals)),
    oldSecret: latest(answers.flatMap(({ oldSecret }) => oldSecret)),
    notReached: members.filter((_, at) => results[at] === null).map(({ name }) => name),
  };
}

function summed(refusals: readonly AccessRefusal[]): AccessRefusal[] {
  const sums = new Map<string, AccessRefusal>();
  for (const refusal of refusals) {
    const key = `${refusal.principal} ${refusal.reason}`;
    sums.set(key, { ...refusal, count: refusal.count + (sums.get(key)?.count ?? 0) });
  }
  return [...sums.values()];
}

function latest(uses: readonly OldSecretUse[]): OldSecretUse[] {
  const recentFirst = uses.toSorted((a, b) => b.lastUsedMs - a.lastUsedMs);
  return recentFirst.filter((use) => use === recentFirst.find(({ principal }) => principal === use.principal));
}
