/**
 * Preload of a member (`node --import`): appends each pause of its event loop to a file. It is
 * JavaScript, because stripping types would add to the memory of the member.
 */
import { openSync, writeSync } from 'node:fs';
import { isMainThread } from 'node:worker_threads';

/** A measured pause includes up to one interval in which the loop did turn. */
const INTERVAL_MS = 5;
const SHORTEST_MS = 10;

function cpuNowMs() {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1000;
}

if (isMainThread) {
  const file = openSync(process.env.PAUSE_PROBE_FILE, 'a');
  let [wallBefore, cpuBefore] = [performance.now(), cpuNowMs()];
  setInterval(() => {
    const [wallMs, cpuMs] = [performance.now() - wallBefore, cpuNowMs() - cpuBefore];
    if (wallMs >= SHORTEST_MS) writeSync(file, `${JSON.stringify({ fromMs: Date.now() - wallMs, wallMs, cpuMs })}\n`);
    [wallBefore, cpuBefore] = [performance.now(), cpuNowMs()];
  }, INTERVAL_MS).unref();
}
