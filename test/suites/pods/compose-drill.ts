/**
 * Runs the containers of ops/compose/compose.yaml as pods, with their variables, health checks and
 * read-only images. Docker's networks, ports and volumes are not tested.
 */
import assert from 'node:assert/strict';

import { composeServices } from '../../ops/compose-services.ts';
import type { Drill } from './drill.ts';
import { awaitReady, pod, service } from './resources.ts';

export async function drillCompose(drill: Drill): Promise<void> {
  const namespace = await drill.newNamespace();
  await drill.step('the containers of the Compose file form a cluster', async () => {
    const services = Object.entries(composeServices(drill.directory));
    for (const [name, { environment, working_dir: workingDir, healthcheck, tmpfs, volumes }] of services) {
      const container = {
        image: drill.image,
        workingDir,
        env: Object.entries(environment).map(([variable, value]) => ({ name: variable, value })),
        readinessProbe: { exec: { command: healthcheck.test.slice(1) }, periodSeconds: 5, timeoutSeconds: 5 },
      };
      const folders = [...tmpfs, ...volumes.map(({ target }) => target)];
      await namespace.apply(
        pod(name, container, Object.fromEntries(folders.map((folder) => [folder, { emptyDir: {} }]))),
        service(name, { clusterIP: 'None', publishNotReadyAddresses: true }),
      );
    }
    await awaitReady(namespace, ...services.map(([name]) => name));
    await namespace.shell('n1', 'kvorum put greeting hello');
    assert.equal(await namespace.shell('n3', 'kvorum get greeting'), 'hello');
    assert.doesNotMatch(await namespace.shell('n2', 'kvorum status'), /unreachable/u);
  });
}
