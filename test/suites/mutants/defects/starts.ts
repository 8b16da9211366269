/** Seeded defects of a start: each lets a second cluster serve, or stops a healthy cluster. */
import { inArea } from '../types.ts';

export const starts = inArea('members', [
  {
    name: 'sole-member-does-not-listen',
    file: 'src/node/membership/formation-guard.ts',
    about: 'A sole first member listens for its cluster before it forms one.',
    find: 'this.#isSole && mayBeDialled(this.#options)',
    replace: 'false',
  },
  {
    name: 'forms-beside-backups',
    file: 'src/node/membership/formation-guard.ts',
    about: 'No empty cluster forms beside backups.',
    find: 'return this.#backups.reason;',
    replace: 'return null;',
  },
  {
    name: 'forms-before-the-search-ends',
    file: 'src/node/membership/cluster-search.ts',
    about: 'First members wait for silent addresses in join.',
    find: 'this.#waitedMs >= SEARCH_MS',
    replace: 'true',
  },
  {
    name: 'every-restored-member-starts',
    file: 'src/node/membership/first-start-check.ts',
    about: 'Only the first name starts by itself after a restore.',
    find: "(after === 'restore' && !isFirst)",
    replace: 'false',
  },
  {
    name: 'refused-restore-forgets',
    file: 'src/node/membership/first-start-check.ts',
    about: 'A restored member remembers that it has met another cluster.',
    find: "stageFirstStart(store, 'refused');",
    replace: '',
  },
  {
    name: 'stop-leaves-no-mark',
    file: 'src/node/membership/split-guard.ts',
    about: 'A stop for another cluster outlasts a restart.',
    find: 'stageStopMark(store, mark);',
    replace: '',
  },
  {
    name: 'late-successor-is-ignored',
    file: 'src/node/membership/split-guard.ts',
    about: 'A member stops for a successor until it has known a leader.',
    find: 'if (mark !== null) this.#stop(mark);',
    replace: '',
  },
  {
    name: 'successor-is-never-tolerated',
    file: 'src/node/membership/split-guard.ts',
    about: 'A cluster that has worked beside a successor does not stop for it.',
    find: 'others.tolerate(clusterIds);',
    replace: '',
  },
  {
    name: 'tolerates-without-a-read',
    file: 'src/node/membership/split-guard.ts',
    about: 'Only a read proves that a cluster works beside its successor.',
    find: 'if (error !== null) return;',
    replace: '',
  },
  {
    name: 'image-serves-beside-join',
    file: 'src/node/membership/split-guard.ts',
    about: 'A member that is alone stops if join leads to another cluster.',
    find: '!connections.isOfJoin(address)',
    replace: 'true',
  },
  {
    name: 'agent-moves-in-doubt',
    file: 'src/node/agent/succession.ts',
    about: 'An agent never moves to a cluster that has worked beside its own.',
    find: 'isCertain: !isDoubtful',
    replace: 'isCertain: true',
  },
]);
