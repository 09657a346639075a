package connectcmd

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestDatabaseURLs(t *testing.T) {
	env := map[string]string{"USER": "me", "PGPASSWORD": "pg", "PGPORT": "6000", "MYSQL_PWD": "my"}
	for address, want := range map[string]string{
		"postgres://": "dbname=me hostname=localhost password=pg " +
			"port=6000 user=me",
		"postgresql+psycopg://u:a@b/c#@h/d":                    "dbname=d hostname=h password=a@b/c# port=6000 user=u",
		"jdbc:postgresql://[::1]:1/d?user=u@x&password=a%26b+": "dbname=d hostname=::1 password=a&b+ port=1 user=u@x",
		"postgresql://u:p%3F@h:1/d?sslmode=require&channel_binding=require&pgbouncer=true": "channelBinding=require " +
			"dbname=d hostname=h password=p? port=1 sslmode=require user=u",
		"postgres://u@h/d?sslrootcert=system": "dbname=d hostname=h password=pg port=6000 sslmode=verify-full user=u",
		"mysql://u@h/d?ssl-mode=REQUIRED":     "hostname=h password=my port=3306 ssl.mode=required user=u",
		"mysql://u:p@h:1/d?sslaccept=strict":  "hostname=h password=p port=1 ssl.mode=verify_identity user=u",
		"mysql://h?ssl-ca=/ca.pem": "hostname=h password=my port=3306 ssl.mode=verify_ca ssl.truststore=/ca.pem " +
			"user=me",
		"mariadb://u:p@h/d?sslMode=verify-full": "hostname=h password=p port=3306 ssl.mode=verify-full user=u",
		"mongodb+srv://u:p@ss@h/?w=majority":    "mongodb.connection.string=mongodb+srv://u:p%40ss@h/?w=majority",
		"mongodb://a:1,b:2/d":                   "mongodb.connection.string=mongodb://a:1,b:2/d",
	} {
		u, err := parseDatabaseURL(address, func(name string) string { return env[name] })
		config := u.connection(false)
		var got []string
		for _, name := range slices.Sorted(maps.Keys(config)) {
			got = append(got, strings.TrimPrefix(name, "database.")+"="+config[name])
		}
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: got %s, %v\nwant %s", address, got, err, want)
		}
	}
}

func TestThePasswordOfAURLIsNeverShown(t *testing.T) {
	for address, valid := range map[string]bool{
		"postgres://u:xyz@h/d":                                       true,
		"mysql://h/d?password=xyz":                                   true,
		"mongodb://u:xyz@h/?tlsCertificateKeyFilePassword=xyz":       true,
		"postgres://u:xyz%@h/d":                                      false,
		"postgres://u:xyz?x@h/d":                                     false,
		"postgres://u:1?xyz@h/d?a=b":                                 false,
		"postgres://u:1?a=b@h/d":                                     false,
		"mongodb://u:x?a=b@h/d":                                      false,
		"mongodb://u:xyz@h/d?appName=@account@":                      true,
		"mongodb://h/?authMechanismProperties=AWS_SESSION_TOKEN:xyz": true,
		"postgres://u:xyz@a,b/d":                                     false,
		"mysql://u:xyz@h/d?sslcert=x":                                false,
		"mysql://u:xyz@h/d?ssl=perhaps":                              false,
		"u:xyz@h/d":                                                  false,
	} {
		u, err := parseDatabaseURL(address, func(string) string { return "" })
		shown := fmt.Sprint(err)
		if err == nil {
			shown = fmt.Sprint(u.connection(true), u.unused)
		}
		if (err == nil) != valid || strings.Contains(shown, "xyz") {
			t.Errorf("%s: got %s", address, shown)
		}
	}
}

func TestTableNamesAreQualified(t *testing.T) {
	u, _ := parseDatabaseURL("jdbc:postgresql://h/d?currentSchema=app,public", func(string) string { return "" })
	for table, want := range map[string]string{
		"t": "app.t", "s.t": "s.t", `"a.b"`: "app.a.b", `"s"."a.b"`: "s.a.b", `"say ""hi"""`: `app.say "hi"`,
		"`a``b`": "app.a`b", "\"a`b\"": "app.a`b", `5"`: `app.5"`, "größe*": "app.größe*",
	} {
		if got, err := u.qualify(table); got.String() != want || err != nil {
			t.Errorf("%s: got %s, %v, want %s", table, got, err, want)
		}
	}
}

func TestPrintHidesTheSecretsOfSet(t *testing.T) {
	var out strings.Builder
	c := &captureCommand{set: []string{"admin.override.sasl.jaas.config=xyz", "database.sslpassword=xyz"}}
	c.h.Out = &out
	if err := c.parse("postgres://u@h/d", []string{"t"}); err != nil {
		t.Fatal(err)
	}
	if err := c.printConfigs(); err != nil || strings.Contains(out.String(), "xyz") {
		t.Errorf("got %s, %v", &out, err)
	}
}

func TestCaptureWithoutAUserSaysWhereToNameOne(t *testing.T) {
	t.Setenv("USER", "")
	t.Setenv("PGUSER", "")
	var c captureCommand
	if err := c.parse("postgres://h/d", []string{"t"}); err == nil || !strings.Contains(err.Error(), "set PGUSER") {
		t.Errorf("the error is %v", err)
	}
	c.set = []string{"database.user=u"}
	if err := c.parse("postgres://h/d", []string{"t"}); err != nil {
		t.Error(err)
	}
}
