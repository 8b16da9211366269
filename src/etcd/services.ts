/** List of the services that answer etcd's methods. A method without a handler is UNIMPLEMENTED. */
import type { Service } from './handler.ts';

export const SERVICES: readonly Service[] = [];
