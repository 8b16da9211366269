"""Uses keys, transactions, watches, leases and locks with python3-etcd3. Prints the results as JSON."""
import json
import sys

import etcd3

etcd = etcd3.client(host='127.0.0.1', port=int(sys.argv[1]), timeout=30)
results = {}

events, cancel = etcd.watch_prefix('python/keys/')
etcd.put('python/keys/a', '1')
etcd.put('python/keys/b', '2')
results['previous'] = etcd.put('python/keys/a', '3', prev_kv=True).prev_kv.value
value, metadata = etcd.get('python/keys/a')
results['get'] = [value, metadata.version]
results['descending'] = [value for value, _ in etcd.get_prefix('python/keys/', sort_order='descend')]
results['replace'] = [etcd.replace('python/keys/b', old, '4') for old in ('wrong', '2')]
succeeded, responses = etcd.transaction(
    compare=[etcd.transactions.version('python/keys/a') > 1],
    success=[etcd.transactions.get('python/keys/b'), etcd.transactions.delete('python/keys/a')],
    failure=[],
)
results['transaction'] = [succeeded, responses[0][0][0]]

lease = etcd.lease(600, lease_id=4711)
etcd.put('python/keys/c', '5', lease=lease)
results['lease'] = [lease.id, lease.granted_ttl, list(lease.keys), lease.refresh()[0].TTL]
lease.revoke()
results['revoked'] = [etcd.get('python/keys/c')[0], lease.remaining_ttl]

results['events'] = [[type(event).__name__, event.key, event.value] for _, event in zip(range(7), events)]
cancel()

lock = etcd.lock('python', ttl=600)
results['lock'] = [lock.acquire(), lock.is_acquired(), lock.release(), lock.is_acquired()]
results['members'] = sorted(member.name for member in etcd.members)
results['hasLeader'] = etcd.status().leader is not None

print(json.dumps(results, default=bytes.decode))
