/**
 * Compares a core with the figures of its papers, in tables and plots. Exits with 0 after a
 * complete measurement whose gates hold, 2 if a gate fails, 1 after wrong arguments.
 */
const USAGE = `Usage: node test/suites/papers/papers.ts NAME [options]

  gossip   SWIM and Lifeguard: failure detection, false positives, load, merging
  dht      Kademlia: hops, requests and time-outs a look-up

  NAME --help tells the options of one.`;

const [name, ...args] = process.argv.slice(2);
if (name === 'gossip' || name === 'dht') {
  const { run } = await (name === 'gossip' ? import('./gossip/index.ts') : import('./dht/index.ts'));
  process.exitCode = await run(args);
} else {
  console.log(USAGE);
  process.exitCode = name === '--help' ? 0 : 1;
}
