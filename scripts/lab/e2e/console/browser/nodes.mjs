// What the console says after an outage, and the removal of nodes that are down.
import { check, lookTwice, patience } from './harness.mjs'

const { DEGRADED_AT, OUTAGE_AT, RESTARTED_AT } = process.env
const day = 86_400_000

export async function checkOutageEvents(page, open, main) {
  await open('/hour?node=east-1') // its list is short, and has the events of groups
  await main.getByText('Group east has a quorum and a leader again').waitFor(patience)
  await lookTwice(page, 'recovered-metrics')
  await open('/hour')
  const rows = new Set() // a new event moves a row to the next page
  const list = main.locator('#events > section').first()
  for (;;) {
    for (const row of await list.locator('tbody tr').allInnerTexts()) rows.add(row)
    const [next] = await list.getByRole('link', { name: 'Next' }).evaluateAll(links => links.map(a => a.getAttribute('href')))
    if (!next) break
    await open(next)
  }
  const now = Date.now()
  const events = [...rows].map(row => row.split('\t')).map(([time, node, text]) =>
    ({ at: now - (now - Date.parse(`1970-01-01T${time.slice(0, 8)}Z`)) % day, text: `${node} ${text}` }))

  // An event shows whole seconds, and is dated no earlier than the survey before it.
  const early = 4000, late = 10000
  for (const [text, from, to] of [
    ['west-2 The node is down', +DEGRADED_AT, Math.min(+DEGRADED_AT + late, OUTAGE_AT)],
    ...['east-2 The node is down', 'east-3 The node is down', 'Group east has lost its quorum', 'Group system has lost its quorum']
      .map(text => [text, +OUTAGE_AT, Math.min(+OUTAGE_AT + late, RESTARTED_AT)]),
    ['Group east has a quorum', +RESTARTED_AT, Date.now()],
  ]) {
    const times = events.filter(e => e.text.includes(text) && e.at > DEGRADED_AT - early).map(e => e.at)
    check(times.length === 1 && times[0] >= from - early && times[0] <= to,
      `"${text}" is dated [${times.map(at => Math.round((at - from) / 1000))}] s after it happened`)
  }
}

export async function checkRemoval(page, open, main) {
  await open('/node?name=east-3')
  await page.getByRole('link', { name: 'Remove…' }).click(patience)
  await main.getByText('It can never return with its data directory').waitFor(patience)
  await lookTwice(page, 'remove')
  await page.getByRole('button', { name: 'Remove east-3' }).click()
  await main.getByText('Node east-3 was removed from the cluster.').waitFor(patience)
  await main.getByText('All 4 nodes are up').waitFor(patience)
}

// The region of west-2 cannot do without it.
export async function checkRefusedRemoval(page, open, main) {
  await open('/leave?name=west-2')
  await main.getByText('phononctl node remove --force west-2').waitFor(patience)
  check(await main.locator('form').count() === 0, 'a removal is offered that would be refused')
  await lookTwice(page, 'remove-refused')
}
