// The body of a function that returns what is wrong with the page. axe-core is loaded already.
const faults = [];
const page = document.documentElement;
if (page.scrollWidth > page.clientWidth) faults.push(`the page is ${page.scrollWidth} px wide`);
for (const box of document.querySelectorAll(".card, .notice, .stats > div, td, th")) {
  if (box.scrollWidth > box.clientWidth + 1) faults.push(`content sticks out of ${box.outerHTML.slice(0, 200)}`);
}
if (document.querySelector("body script, body img:not([src='icon.svg'])")) faults.push("text became markup");
if (/[\u200e\u200f\u202a-\u202e\u2066-\u2069]/.test(page.textContent)) faults.push("a direction mark is not shown as an escape");
return axe.run({ resultTypes: ["violations"], preload: false }).then(({ violations }) => [
  ...faults,
  ...violations.map(({ id, nodes }) => `${id}: ${nodes[0].html.slice(0, 200)}: ${nodes[0].failureSummary}`),
]);
