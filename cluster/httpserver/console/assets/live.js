// Refreshes the page every two seconds, preserving focus, text selection, form input and scroll positions.
'use strict'
setInterval(async () => {
  const main = document.querySelector('main'), stale = document.getElementById('stale')
  const busy = main.contains(document.activeElement) && document.activeElement.matches('input, select, textarea')
  const typed = [...main.querySelectorAll('input:not([type=hidden])')].some(i => i.value !== i.defaultValue)
  if (document.hidden || busy || typed || !getSelection().isCollapsed) return
  try {
    const reply = await fetch(location.href, {signal: AbortSignal.timeout(12000)})
    if (!reply.ok) throw new Error(reply.status)
    const next = new DOMParser().parseFromString(await reply.text(), 'text/html').querySelector('main')
    const charts = main.querySelector('#charts')
    if (charts) next.querySelector('#charts').replaceWith(charts) // hour.js refreshes the charts
    const links = [...main.querySelectorAll('a, button, summary')], at = links.indexOf(document.activeElement)
    const same = at < 0 ? '' : links[at].outerHTML
    const open = [...main.querySelectorAll('details')].map(d => d.open)
    const scrolled = [...main.querySelectorAll('.wide')].map(w => w.scrollLeft)
    main.replaceChildren(...next.childNodes)
    main.querySelectorAll('.wide').forEach((w, i) => { w.scrollLeft = scrolled[i] || 0 })
    main.querySelectorAll('details').forEach((d, i) => { d.open = open[i] })
    if (at >= 0) {
      const now = [...main.querySelectorAll('a, button, summary')]
      const again = now[at]?.outerHTML === same ? now[at] : now.find(a => a.outerHTML === same)
      again?.focus({preventScroll: true})
    }
    stale.hidden = true
  } catch { stale.hidden = false }
}, 2000)
