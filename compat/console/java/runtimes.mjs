// The scenarios of a console whose worker has a Java cluster. java_test.go runs them.
import assert from "node:assert/strict";

const connectors = [
  { runtime: "Java", plugin: /^Tick/, fields: { name: "ticks", topic: "ticks" } },
  { runtime: "Ottla", plugin: /^Data generator/, fields: { name: "users", "kafka.topic": "users", quickstart: "users" } },
];

async function create(t, { runtime, plugin, fields }) {
  await t.go("/new/connector");
  await t.page.getByRole("link", { name: plugin }).filter({ hasText: `${runtime} runtime` }).click();
  await t.fill(fields);
  await t.click("Validate");
  await t.see("The config is valid.");
  await t.click("Create connector");
  await t.see(`${runtime} runtime`, /^Running$/, "1 of 1");
}

// row waits until the list has a connector with these texts.
async function row(t, name, ...texts) {
  let found = t.page.getByRole("row").filter({ has: t.page.getByRole("link", { name, exact: true }) });
  for (const hasText of texts) found = found.filter({ hasText });
  await found.waitFor();
}

export default {
  async bothRuntimes(t) {
    for (const c of connectors) {
      await create(t, c);
      await t.click("Pause");
      await t.see(/^Paused$/);
      await t.click("Config");
      await t.see("connector.class");
    }
    await t.go("/connectors");
    for (const c of connectors) await row(t, c.fields.name, "Paused", c.runtime);
    await t.check("connectors-runtimes");

    for (const { fields: { name } } of connectors) {
      await t.go(`/connectors/${name}`);
      await t.click("Delete");
      await t.fill({ [`To confirm, type ${name}`]: name });
      await t.click("Delete connector");
      await t.page.getByRole("status").getByText(`Deleted connector ${name}.`).waitFor();
    }
    await t.see("No connectors yet");
  },

  async javaOutage(t, { killJava }) {
    for (const c of connectors) await create(t, c);
    assert.ok((await fetch(killJava)).ok);
    await t.go("/connectors", "The state of Java connectors is unknown.");
    await row(t, "ticks", "Unreachable", "Java");
    await row(t, "users", "Running", "Ottla");
    await t.check("connectors-java-down");
    await t.click("ticks");
    await t.see("The state of this connector is unknown.");
    await t.go("/new/connector", "Only the built-in plugins are listed.", "Data generator");
    await t.go("/", "the Java cluster is unreachable");
  },
};
