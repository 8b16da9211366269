/** Platform of the machine that this process runs on. */
import { generateKeyPair } from '@libp2p/crypto/keys';
import { warn } from '../../base/warning.ts';
import { createRaft } from '../../raft/raft.ts';
import { openLevelStore } from '../../storage/leveldb/level-store.ts';
import { replaceLevelStore } from '../../storage/leveldb/replace-store.ts';
import { createLibp2pTransport } from '../../transport/libp2p/libp2p-transport.ts';
import { AuditLog } from './audit/audit-log.ts';
import { realEnvironment } from './env.ts';
import { MEMORY_LIMIT_BYTES } from './machine/default-budget.ts';
import { heapSizeBytes } from './machine/heap-size.ts';
import { isInMemory, registerMachineMetrics } from './machine/machine-metrics.ts';
import { fileSharesOf } from './machine/open-files.ts';
import { PEER_PORT_OPENED } from './peer-port-channel.ts';
import type { Platform } from './platform.ts';

const FILES = fileSharesOf();

export const realPlatform: Platform = {
  env: realEnvironment,
  pid: process.pid,
  maxClients: FILES.clients,
  memoryLimitBytes: MEMORY_LIMIT_BYTES,
  heapBytes: heapSizeBytes(),
  openStore: openLevelStore,
  replaceStore: replaceLevelStore,
  createTransport: async (options) => {
    const transport = await createLibp2pTransport({ ...options, maxSockets: FILES.clients + FILES.peers });
    PEER_PORT_OPENED.publish(transport.address);
    return transport;
  },
  createKey: () => generateKeyPair('Ed25519'),
  createCore: createRaft,
  registerMetrics: registerMachineMetrics,
  isInMemory,
  warn,
  openAuditLog: (options) => new AuditLog(options),
};
