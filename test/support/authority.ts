/** Certificate authority of a run, made with openssl. */
import { execFileSync, spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import tls from 'node:tls';

const NEW_KEY = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-days', '90'];

export interface Issued {
  readonly certificate: string;
  readonly key: string;
  readonly certFile: string;
  readonly keyFile: string;
}

export class Authority {
  readonly certFile: string;
  readonly certificate: string;
  readonly #directory: string;
  #issued = 0;

  /** With `parent`, this is an intermediate authority. */
  constructor(directory: string, name = 'authority of a test', parent?: Authority) {
    this.#directory = directory;
    const authority = ['-subj', `/CN=${name}`, '-addext', 'basicConstraints=critical,CA:TRUE'];
    if (parent !== undefined) authority.push('-CA', parent.certFile, '-CAkey', parent.#file('ca.key'));
    this.#request([...authority, '-keyout', this.#file('ca.key'), '-out', this.#file('ca.crt')]);
    this.certFile = this.#file('ca.crt');
    this.certificate = readFileSync(this.certFile, 'utf8');
  }

  /** Makes this process trust the authority from now on. */
  trust(): this {
    tls.setDefaultCACertificates([...tls.getCACertificates('default'), this.certificate]);
    return this;
  }

  /** Reason why there can be none here; null if there can. */
  static missing(): string | null {
    return spawnSync('openssl', ['version']).status === 0 ? null : 'there is no openssl, which makes the certificates';
  }

  /** Certificate for a node on 127.0.0.1 or for a client, with a serial number of its own. */
  issue(name: string, subject = `/CN=${name}`, addresses = 'IP:127.0.0.1'): Issued {
    const file = `issued-${++this.#issued}`;
    this.#request([
      '-CA',
      this.#file('ca.crt'),
      '-CAkey',
      this.#file('ca.key'),
      '-subj',
      subject,
      '-addext',
      `subjectAltName=${addresses}`,
      '-addext',
      'basicConstraints=critical,CA:FALSE',
      '-keyout',
      this.#file(`${file}.key`),
      '-out',
      this.#file(`${file}.crt`),
    ]);
    const [certFile, keyFile] = [this.#file(`${file}.crt`), this.#file(`${file}.key`)];
    return { certificate: readFileSync(certFile, 'utf8'), key: readFileSync(keyFile, 'utf8'), certFile, keyFile };
  }

  #request(args: readonly string[]): void {
    execFileSync('openssl', ['req', '-x509', ...NEW_KEY, ...args], { stdio: ['ignore', 'ignore', 'pipe'] });
  }

  #file(name: string): string {
    return path.join(this.#directory, name);
  }
}

/** Serial number of the certificate that a new connection gets. */
export async function servedSerial(url: string): Promise<string> {
  const { hostname, port } = new URL(url);
  return await new Promise((resolve, reject) => {
    const socket = tls.connect({ host: hostname, port: Number(port) }, () => {
      const { serialNumber } = socket.getPeerCertificate();
      socket.destroy();
      resolve(serialNumber);
    });
    socket.once('error', reject);
  });
}
