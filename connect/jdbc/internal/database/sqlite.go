package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"modernc.org/sqlite"

	"ottla.dev/ottla/connect"
)

func (t *Target) parseSQLite(path string) (err error) {
	if rest, isURI := strings.CutPrefix(path, "file:"); isURI {
		if path, err = url.PathUnescape(rest); err != nil {
			return errors.New("invalid percent-encoding in the path of the URL")
		}
	}
	if path == "" || path[0] == ':' || strings.ContainsRune(path, 0) {
		return errors.New("the URL must name a database file, as in jdbc:sqlite:/data/shop.db")
	}
	t.Database = path
	for name, values := range map[string][]string{
		"journal_mode": {"delete", "truncate", "persist", "wal"}, "synchronous": {"off", "normal", "full", "extra"},
		"foreign_keys": {"true", "false", "on", "off"}, "date_class": {"integer", "text"}, "mode": {"ro", "rw", "rwc"},
	} {
		if value, ok := t.params[name]; ok {
			if t.params[name] = strings.ToLower(value); !slices.Contains(values, t.params[name]) {
				return fmt.Errorf("invalid driver parameter %s: it must be one of: %s",
					name, strings.Join(values, ", "))
			}
		}
	}
	if _, err := strconv.ParseUint(cmp.Or(t.params["busy_timeout"], "0"), 10, 31); err != nil {
		return errors.New("invalid driver parameter busy_timeout: it must be a number of milliseconds")
	}
	return t.checkParams(sqliteRules())
}

// DatesAsText reports whether the URL requests that SQLite stores dates as text.
func (t *Target) DatesAsText() bool { return t.params["date_class"] == "text" }

// File returns the path of a SQLite database, if the worker allows it, and whether the file
// exists. It does not open the file, because closing any descriptor of a file releases the locks
// that other connections of this process hold on it.
func (t *Target) File(host connect.Host) (path string, exists bool, err error) {
	if path, err = host.Path(t.Database); err != nil {
		return "", false, err
	}
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		_, err = os.Stat(filepath.Dir(path))
		return path, false, err
	case err == nil && !info.Mode().IsRegular():
		err = fmt.Errorf("%s is not a regular file", path)
	}
	return path, err == nil, err
}

func (t *Target) openSQLite(ctx context.Context, env connect.Env, access Access) (session, error) {
	path, exists, err := t.File(env.Host)
	if err != nil {
		return nil, err
	}
	// The URI is built from scratch, so that neither the path nor a parameter can add an option.
	options := url.Values{
		"mode": {"ro"}, "_pragma": {"busy_timeout(" + cmp.Or(t.params["busy_timeout"], "10000") + ")"},
	}
	if access == ReadWrite {
		options.Set("mode", cmp.Or(t.params["mode"], "rwc"))
		for _, name := range []string{"journal_mode", "synchronous", "foreign_keys"} {
			if value := t.params[name]; value != "" {
				options.Add("_pragma", name+"("+value+")")
			}
		}
	} else if !exists {
		return nil, fs.ErrNotExist
	}
	connector, err := sqlite.NewConnector((&url.URL{Scheme: "file", Path: path, RawQuery: options.Encode()}).String())
	if err != nil {
		return nil, err
	}
	conn, err := connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	s := &driverSession{dialect: SQLite, conn: conn, link: &link{}}
	if err := conn.(sqlite.AuthorizerRegisterer).RegisterAuthorizer(authorize); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// authorize denies the statements that could reach another file. VACUUM INTO attaches its output.
func authorize(action sqlite.AuthorizerActionCode, name, _, _, _ string) sqlite.AuthorizerReturnCode {
	if action == sqlite.AuthAttach || action == sqlite.AuthCreateVTable ||
		action == sqlite.AuthPragma &&
			!slices.Contains(
				[]string{"table_xinfo", "index_list", "index_info", "foreign_keys", "foreign_key_list", "data_version"},
				name,
			) {
		return sqlite.AuthorizerDeny
	}
	return sqlite.AuthorizerOK
}
