// A wallet service: `POST /wallets/NAME/deposits` adds 1 to a wallet, and answers with its balance.
// It reads and writes the balance under a lock. MISTAKE=no-fence or MISTAKE=stale-read plants a bug.
import { createServer } from 'node:http';
import { connect, put, token } from 'kvorum/client';

const { PORT, MISTAKE } = process.env;
const kvorum = connect(); // uses KVORUM_ENDPOINTS

function deposit(wallet) {
  return kvorum.withLock(wallet, { ttl: '2s', wait: '20s' }, async (lock) => {
    const entry = await kvorum.get(wallet, { consistency: MISTAKE === 'stale-read' ? 'stale' : 'linearizable' });
    const balance = Number(entry?.value ?? 0) + 1;
    const fence = MISTAKE === 'no-fence' ? [] : [token(wallet).is(lock.token)];
    const { succeeded } = await kvorum.txn({ if: fence, then: [put(wallet, String(balance))] });
    if (!succeeded) throw new Error('the lock has expired');
    return balance;
  });
}

createServer((request, response) => {
  const [, wallet] = /^\/(wallets\/\w+)\/deposits$/.exec(request.url) ?? [];
  if (request.method !== 'POST' || wallet === undefined) response.writeHead(404).end('not found');
  else {
    deposit(wallet).then(
      (balance) => response.end(String(balance)),
      (error) => response.writeHead(503).end(error.message),
    );
  }
}).listen(Number(PORT), '127.0.0.1');
