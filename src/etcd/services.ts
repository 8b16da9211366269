/** List of the services that answer etcd's methods. A method without a handler is UNIMPLEMENTED. */
import { authService } from './auth/auth-service.ts';
import { snapshotService } from './bolt/snapshot-service.ts';
import { clusterService } from './calls/cluster.ts';
import { electionService } from './calls/election.ts';
import { hashService } from './calls/hash.ts';
import { kvService } from './calls/kv.ts';
import { leaseService } from './calls/lease.ts';
import { lockService } from './calls/lock.ts';
import { maintenanceService } from './calls/maintenance.ts';
import { watchService } from './calls/watch.ts';
import type { Service } from './handler.ts';

export const SERVICES: readonly Service[] = [
  kvService,
  watchService,
  leaseService,
  lockService,
  electionService,
  clusterService,
  maintenanceService,
  hashService,
  snapshotService,
  authService,
];
