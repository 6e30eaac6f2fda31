// The three kinds of client on node-postgres. This follows the recipe, which defines `pool`.
const { setTimeout: sleep } = require('timers/promises');

function report(kind, outcome) {
  console.log(`${kind}|${Number(process.hrtime.bigint()) / 1e9}|${outcome}`);
}

async function run(kind) {
  for (;;) {
    let client;
    let pause = 50;
    try {
      client = await pool.connect();
      const { rows } = await client.query('INSERT INTO beat DEFAULT VALUES RETURNING server');
      report(kind, rows[0].server);
      if (kind === 'waiting') await client.query('SELECT pg_sleep(3600)');
      if (kind === 'new') pause = 1000;
      client.release();
    } catch (error) {
      report(kind, `error: ${error.message}`);
      client?.release(error);
    }
    await sleep(pause);
  }
}

['busy', 'waiting', 'new'].forEach(run);
