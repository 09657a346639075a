// The SQL editor, used with the keyboard, and the page of a view with late rows.
import assert from "node:assert/strict";

const editorOf = (t) => t.page.getByLabel("Query", { exact: true });
const suggestion = (t, name) => t.page.getByRole("listbox").getByRole("option", { name });

export default {
  async sqlCompletion(t, { markup }) {
    const { keyboard } = t.page;
    const complete = async (typed, name) => {
      await keyboard.type(typed);
      await suggestion(t, name).waitFor();
      await keyboard.press("Tab");
    };
    await t.go("/sql", "pageviews");
    await t.page.locator("#sql-relations").waitFor();
    await editorOf(t).focus();
    await complete("sel", /^SELECT/);
    await complete(" 1 FROM ord", /^orders/);
    await complete(" o WHERE o.ci", /^city/);
    assert.equal(await editorOf(t).inputValue(), "SELECT 1 FROM orders o WHERE o.city");
    await keyboard.press("Control+z");
    assert.match(await editorOf(t).inputValue(), /o\.ci$/);

    // Enter ends the line, unless an arrow key has chosen a suggestion.
    await editorOf(t).fill("-- the largest orders\nSELECT upper(city), 'EUR', total * 1.19\nFROM orders\nWHERE ");
    await keyboard.type("t");
    await suggestion(t, /^total/).waitFor();
    await t.page.locator("#sql-relations summary", { hasText: "orders" }).evaluate((summary) => summary.click());
    await t.see("Insert the table's name");
    await t.check("sql-completion");
    await keyboard.press("Enter");
    assert.match(await editorOf(t).inputValue(), /WHERE t\n$/);
    await keyboard.press("Control+Space");
    await suggestion(t, /^id/).waitFor();
    await keyboard.press("ArrowDown");
    await keyboard.press("Enter");
    assert.match(await editorOf(t).inputValue(), /\ncity$/);

    // A name that needs quotes gets them.
    await editorOf(t).fill("SELECT  FROM notes LIMIT 1");
    await editorOf(t).evaluate((area) => area.setSelectionRange(7, 7));
    await keyboard.press("Control+Space");
    await suggestion(t, markup).click();
    assert.equal(await editorOf(t).inputValue(), `SELECT "${markup.replaceAll('"', '""')}" FROM notes LIMIT 1`);
    await keyboard.press("Control+Enter");
    await t.see("1 row in");
  },

  async sqlTablesErrorsAndHistory(t) {
    const tables = t.page.locator("#sql-relations");
    await t.go("/sql");
    await t.fill({ Query: "SELECT", "Filter tables": "page" });
    await tables.getByText("orders").waitFor({ state: "detached" });
    await tables.getByText("pageviews").click();
    await t.click("userid");
    assert.equal(await editorOf(t).inputValue(), "SELECT userid");

    const wrong = "\nSELECT '😀' AS face, city\nFROM orders\nWHERE lenght(city) > 4";
    await t.fill({ Query: wrong });
    await t.click("Run");
    await t.page.locator(".sql-fault").first().waitFor();
    assert.match((await t.page.locator(".sql-fault").allTextContents()).join(""), /^lenght/);
    assert.equal(await editorOf(t).evaluate((area) => area.selectionStart), wrong.indexOf("lenght"));
    await t.check("sql-error-position");
    await t.fill({ Query: "SELECT count(*) FROM orders" });
    assert.equal(await t.page.locator(".sql-fault").count(), 0);
    await t.click("Run");
    await t.see("1 row in");

    await t.go("/sql", "History");
    await t.page.getByRole("button", { name: /lenght/ }).click();
    assert.equal(await editorOf(t).inputValue(), wrong.trim());
    await t.click("Clear history");
    await t.go("/sql", "Examples");
    assert(await t.page.locator("#sql-history").isHidden());

    // The colours stay under their text when it wraps and scrolls.
    const before = await editorOf(t).boundingBox();
    await t.fill({ Query: `SELECT ${"a_long_name + ".repeat(60)}1,\n`.repeat(10) });
    assert((await editorOf(t).boundingBox()).height > before.height, "the editor does not grow with its text");
    const layers = t.page.locator(".source > :is(textarea, pre)");
    const [colours, text] = await layers.evaluateAll((all) => all.map((e) => e.scrollHeight));
    assert(Math.abs(text - colours) <= 1, `the text is ${text} px high, and its colours ${colours} px`);
  },

  async lateRows(t) {
    const create = "CREATE MATERIALIZED VIEW warmth WITH (corrections = 0) AS\n" +
      "SELECT window_end, max(celsius) AS celsius\n" +
      "FROM TUMBLE(readings, at, INTERVAL '1 minute')\nGROUP BY window_end";
    await t.go(`/sql/execute?q=${encodeURIComponent(create)}`);
    await t.click("Run the statement");
    await t.see("Persistent queries");
    // No row is late before the view has a watermark.
    await t.go("/sql/queries/warmth");
    await t.page.locator("dt:text-is('Watermark') + dd time").waitFor();
    await t.go("/topics/readings/produce");
    await t.fill({ Value: '{"at": "2020-03-01T09:30:00Z", "celsius": 7}' });
    await t.click("Preview");
    await t.see("Nothing changes");
    await t.click("Produce");
    await t.see("2020-03-01");
    await t.go("/sql/queries/warmth", "Scan readings", "1 row has arrived too late");
    await t.check("view-late");
    await t.click("Show the late rows");
    await t.see("2020-03-01");
    await t.go("/sql/queries/warmth");
    await t.click("Drop");
    await t.fill({ "To confirm, type warmth": "warmth" });
    await t.click("Drop");
    await t.page.getByRole("status").getByText("Dropped").waitFor();
  },
};
