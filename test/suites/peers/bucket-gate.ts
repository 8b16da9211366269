/** A proxy on loopback in front of the S3 server of a drill, which can refuse requests. */
import { once } from 'node:events';
import http from 'node:http';
import type { AddressInfo } from 'node:net';

export interface BucketGate extends Disposable {
  readonly url: string;
  /** `backups`: only uploads of backups fail. */
  refuses: 'nothing' | 'backups' | 'all';
}

export async function openBucketGate(target: string): Promise<BucketGate> {
  const server = http.createServer((request, response) => {
    const { headers, method, url: path } = request;
    const isBackup = method !== 'GET' && /\.kvorum(?:\?|$)/u.test(path!);
    if (gate.refuses === 'all' || (gate.refuses === 'backups' && isBackup)) return void response.destroy();
    const forwarded = http.request(target, { headers, method, path, agent: false }, (answer) => {
      answer.pipe(response.writeHead(answer.statusCode!, answer.headers));
    });
    response.on('close', () => forwarded.destroy());
    request.pipe(forwarded).on('error', (error) => response.destroy(error));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const gate: BucketGate = {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    refuses: 'nothing',
    [Symbol.dispose]: () => server.close().closeAllConnections(),
  };
  return gate;
}
