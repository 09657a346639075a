package secret

import (
	"strings"
	"testing"
)

// In each value, the secret is between < and >.
func TestMask(t *testing.T) {
	for _, marked := range []string{
		"postgres://app:<p/a@ss>@db/shop",
		"redis://:<pw>@cache",
		"https://<ghp_abc>@host/",
		"jdbc:postgresql://db/shop?user=app&password=<pw>&ssl=true",
		"jdbc:sqlserver://db;user=sa;Password={<p;w>};",
		"jdbc:oracle:thin:scott/<tiger>@db:1521:orcl",
		"https://a.blob.core.windows.net/c?sv=1&sig=<abc>",
		"https://hooks.example.com/<services/T000/B000/XXXXXXXX>",
		`PlainLoginModule required username="a" password="<b \" c>" user_ann="<d>";`,
		`{"type": "service_account", "private_key": "<abc>"}`,
		"Authorization:Bearer <abcdefghij>",
		"postgres://app:<half${env:REST}>@db",
		"postgres://app:${env:PASSWORD}@db/shop?token=${file:/run/secret:key}",
		"abfss://container@account.dfs.core.windows.net/path",
		"https://host/path?mail=a@b.c",
	} {
		value := strings.NewReplacer("<", "", ">", "").Replace(marked)
		want := anyOf(`<[^>]*>`)().ReplaceAllString(marked, Hidden)
		got := Mask(value)
		if got != want || Contains(value) != (want != value) {
			t.Errorf("got %s, want %s", got, want)
		}
		if err := CheckUnmasked("url", got); (err != nil) != (want != value) {
			t.Errorf("storing %s: %v", got, err)
		}
	}
	if err := CheckUnmasked("transforms.mask.replacement", Hidden); err != nil {
		t.Error(err)
	}
}

func TestHideRow(t *testing.T) {
	values := []string{"ann@example.com", "12.345", "1", `say "hi" now`}
	for _, marked := range []string{
		`ERROR: invalid input syntax for type integer: "<abc>" (SQLSTATE 22P02)`,
		`null value in column "name" of relation "users": Failing row contains (<1, (x)>).`,
		`violates unique constraint "users_mail": Key (mail)=(<a (b)>) already exists.`,
		`Error 1062 (23000): Duplicate entry '<O'Neil>' for key 'users.PRIMARY'`,
		`Incorrect integer value: '<x>' for column 'age' at row 1`,
		`E11000 duplicate key error collection: shop.users index: mail_1 dup key: { <mail: 7> }`,
		`failed to parse field [age] of type [long]. Preview of field's value: '<old>'`,
		`field "price": <12.345> is rounded; run ALTER TABLE "public"."t" ALTER COLUMN "price" TYPE numeric`,
		`invalid input value for enum state: "<open>"; or run: ALTER TYPE state ADD VALUE 'open';`,
		`HTTP 400: {"error":"unknown address <ann@example.com>","input":"<Ann>"}`,
		`column "a": invalid value "<x>": expected a number`,
		`the record's value isn't valid: <say "hi" now>`,
	} {
		message := strings.NewReplacer("<", "", ">", "").Replace(marked)
		if got, want := HideRow(message, values), anyOf(`<[^>]*>`)().ReplaceAllString(marked, Hidden); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
	const outage = `lookup "db" failed for `
	if got := HideValues(outage+`"ann@ex"`, values); got != outage+`"[hidden]"` {
		t.Errorf("got %s", got)
	}
}
