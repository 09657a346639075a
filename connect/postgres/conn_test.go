package postgres

import (
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/dbtls"
)

func TestEnvironmentIsIgnored(t *testing.T) {
	for _, name := range []string{"PGHOST", "PGPASSWORD", "PGOPTIONS", "PGSSLROOTCERT", "PGSSLMODE", "PGAPPNAME"} {
		t.Setenv(name, "from-the-environment")
	}
	c := must(connConfig(connect.Env{Config: settingsWith(t).cfg}, false))
	if c.Host != "db" || c.Password != "" || c.RuntimeParams["options"] != "" || c.TLSConfig.RootCAs != nil ||
		len(c.Fallbacks) != 1 {
		t.Errorf("got %+v", c.Config)
	}
}

func TestTLS(t *testing.T) {
	dbtls.Run(t, dbtls.Driver{CertificateFile: true, Configure: func(t *testing.T, s dbtls.Setup) dbtls.Result {
		modes := map[dbtls.Check]string{
			dbtls.Nothing: "require", dbtls.Chain: "verify-ca", dbtls.ChainAndName: "verify-full",
		}
		cfg := settingsWith(t,
			"database.hostname", s.Server, "database.sslmode", modes[s.Check], "database.sslrootcert", s.Roots,
			"database.sslkey", s.Keys, "database.sslpassword", s.KeysPassword, "database.sslcert", s.Certificate,
		).cfg
		c, err := connConfig(connect.Env{Config: cfg, Host: s.Host}, false)
		if err != nil {
			return dbtls.Result{Err: err}
		}
		if len(c.Fallbacks) > 0 {
			t.Errorf("%s falls back to plain text", modes[s.Check])
		}
		return dbtls.Result{Config: c.TLSConfig, Warnings: tlsWarnings(cfg)}
	}})
}
