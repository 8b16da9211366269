/** Analytics service: counts the visits of each item. It runs only in scenarios with a lag. */
import { service } from '../../src/kit/index.ts';
import { visitEvents } from './contracts.ts';
import { instance } from './instance.ts';

// wrong: visits whose number did not follow the number before.
const { db, cluster, run } = instance(`
  create table if not exists visits (
    item text primary key, count int not null, latest int not null, wrong int not null)`);

const analytics = service('analytics', { cluster, db });

analytics.on(visitEvents.viewed, async ({ data: { item, number } }, tx) => {
  await tx.query(
    `insert into visits (item, count, latest, wrong) values ($1, 1, $2, case when $2 = 1 then 0 else 1 end)
     on conflict (item) do update set count = visits.count + 1, latest = excluded.latest,
       wrong = visits.wrong + case when excluded.latest = visits.latest + 1 then 0 else 1 end`,
    [item, number],
  );
});

await run(analytics);
