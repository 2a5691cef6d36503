// The pages of records, with the errors of real workers and databases: see ../workers.go.
import { check, lookTwice, patience } from './harness.mjs'

const errorTime = /\d\d:\d\d:\d\d UTC, [\w ]+ ago/
const recordOf = (main, resource, text = '') => main.locator('tbody', { hasText: resource }).filter({ hasText: text }).first()

export async function checkWorkers(page, open, main) {
  await open('/records?state=failing')
  for (const [resource, worker] of [
    ['Invoice.2027-01', 'None known'], ['Receipt.2027-01', 'Running'], ['signup_counts', 'None running'], ['click_counts', 'Running'],
  ]) {
    await recordOf(main, resource, errorTime).getByText(worker, { exact: true }).waitFor(patience)
  }
  const missing = 'No worker is known to run for the aggregator “signup_counts” and the type “go:Invoice:Invoice.”.'
  await main.getByText(missing).waitFor()
  await main.getByRole('link', { name: 'Invoice.2027-01' }).click()
  await main.getByText('No worker is known to run for the type “go:Invoice:Invoice.”').waitFor()
  await main.locator('section', { hasText: 'Last error' }).getByText(errorTime).waitFor()
  await lookTwice(page, 'record-without-worker')

  await open('/')
  await main.getByText(/has failed, last at \d\d:\d\d:\d\d UTC/).filter({ hasText: missing }).waitFor({ ...patience, state: 'attached' })
  check(!(await main.textContent()).includes('keep trying'), 'the overview says that workers keep trying')
}

export async function checkErrors(page, open, main) {
  for (const [state, resource, error] of [
    ['dead', 'page_views', /violates check constraint "never_negative" \(SQLSTATE 23514\)/],
    ['dead', 'order_totals', /Error 4025 \(23000\): CONSTRAINT `never_negative` failed for `shop`.`order_totals`/],
    ['failing', 'Receipt.2027-01', /relation "receipts" does not exist \(SQLSTATE 42P01\)/],
    ['failing', 'click_counts', /has no column n; run: ALTER TABLE "click_counts" ADD COLUMN "n" \w+/i],
    ['failing', 'page_views', /MISMATCH .* run phononctl records resolve page_views --accept within 15 minutes/],
  ]) {
    await open('/records?state=' + state)
    await recordOf(main, resource, error).getByText(errorTime).waitFor(patience)
    if (resource === 'page_views') await lookTwice(page, `records-${state}`) // once for each list
    await recordOf(main, resource, error).getByRole('link').click()
    await main.locator('pre, footer', { hasText: error }).waitFor()
    await lookTwice(page, `record-${state}-${resource}`)
  }
  check((await open('/records?prefix=Invoice.2027-01%20')).includes('invoices'), 'a resource is not found with a trailing space')
}

export async function checkAggregatorPages(page, open, main) {
  for (const name of ['click_counts', 'Receipt.2027-01']) {
    await open('/resource?name=' + name)
    await main.getByText(/None until the next attempt|\(backoff\)/).waitFor(patience)
    const text = await main.innerText()
    check(!/\((aggregator|backoff|unconfirmed)\)/.test(text), `${name} shows an internal name: ${text}`)
    await lookTwice(page, `resource-${name}`)
  }
  check((await open('/resource?name=signup_counts')).includes('No worker stores this aggregator'), 'an aggregator counts itself as a worker')
}

export async function checkDrop(page, open, main) {
  await open('/records?state=dead')
  await main.getByRole('link', { name: 'order_totals' }).click()
  await page.getByRole('link', { name: 'Drop…' }).click()
  await main.getByRole('heading', { name: /^Drop generation \d+ of order_totals, row refunds/ }).waitFor()
  await lookTwice(page, 'drop')
  await page.getByRole('button', { name: 'Drop' }).dblclick()
  await main.getByText('The dead letter was dropped.').waitFor(patience)
  const left = await open('/records?state=dead')
  check(!left.includes('order_totals') && left.includes('page_views'), `the dead letters after a drop: ${left}`)
}
