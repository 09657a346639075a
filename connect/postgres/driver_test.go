package postgres

import (
	"maps"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
)

func TestDriverPropertiesAreAppliedOrRejected(t *testing.T) {
	for _, pair := range [][]string{
		{"database.ssl", "true"},
		{"driver.ssl", ""},
		{"driver.sslmode", "verify-full"},
		{"database.sslmode", "verify-ca"},
	} {
		c := must(connConfig(connect.Env{Config: settingsWith(t, pair...).cfg}, false))
		if c.TLSConfig.InsecureSkipVerify || len(c.Fallbacks) > 0 {
			t.Errorf("%q does not verify the certificate", pair)
		}
	}
	for name, value := range map[string]string{
		"driver.user":                  "another",
		"driver.sslfactory":            "org.postgresql.ssl.DefaultJavaSSLFactory",
		"driver.gssEncMode":            "require",
		"database.socketFactory":       "com.google.cloud.sql.postgres.SocketFactory",
		"database.sslhostnameverifier": "x.Pinned",
		"database.sslNegotiation":      "direct",
	} {
		config := maps.Clone(settingsWith(t).cfg.Original())
		config[name] = value
		cfg, problems := properties().Parse(config)
		if problems == nil {
			_, problems = newSettings(cfg)
		}
		_, parameter, _ := strings.Cut(name, ".")
		if len(problems) != 1 || !strings.HasSuffix(problems[0].Property, parameter) {
			t.Errorf("%s=%s has the problems %v", name, value, problems)
		}
	}
}

func driverParameters(d *database) {
	d.exec(
		"CREATE SCHEMA s; CREATE TABLE s.t (id int PRIMARY KEY, day date); INSERT INTO s.t VALUES (1, '1970-01-02'); " +
			"CREATE TABLE u (id int PRIMARY KEY)")
	base := maps.Clone(d.config)
	for _, c := range []struct{ name, value, want string }{
		{"database.ssl", "true", "server refused TLS"},
		{"driver.channelBinding", "require", "channel binding"},
		{"driver.requireAuth", "md5", "require_auth"},
		{"database.targetServerType", "secondary", "not in hot standby"},
		{"guardrail.collections.max", "1", "2 tables are captured"},
	} {
		d.config = maps.Clone(base)
		d.config["guardrail.collections.limit.action"] = "fail"
		d.config[c.name] = c.value
		d.rejects(c.want)
	}
	d.config = base
	maps.Copy(d.config, map[string]string{
		"database.targetServerType":               "primary",
		"driver.currentSchema":                    "s",
		"driver.options":                          "-c DateStyle=German -c app.id=7",
		"snapshot.select.statement.overrides":     "s.t",
		"snapshot.select.statement.overrides.s.t": "SELECT current_setting('app.id')::int AS id, day FROM t",
	})
	offsets := d.oneByOne(nil, "t r [7, 1] last")
	d.exec("INSERT INTO s.t VALUES (2, '1970-01-03')")
	d.oneByOne(offsets, "t c [2, 2]")
}
