package syntax

import "strings"

// This file has the commands for transactions and for the settings of a connection.

// Setting is an assignment to a parameter of a connection. The modes of a transaction are settings too.
type Setting struct {
	Name    string // in lower case
	Value   string
	Default bool // instead of a value
}

func (p *parser) transactionCommand() (Command, bool) {
	switch {
	case p.accept("begin"), p.accept("start", "transaction"):
		p.transactionWord()
		return Command{Kind: BeginCommand, Settings: p.transactionModes("")}, true
	case p.accept("commit"), p.accept("end"):
		p.transactionWord()
		return Command{Kind: CommitCommand, Chain: p.chain()}, true
	case p.accept("rollback"), p.accept("abort"):
		p.transactionWord()
		if p.accept("to") {
			p.accept("savepoint")
			return Command{Kind: RollbackToCommand, Name: p.identifier()}, true
		}
		return Command{Kind: RollbackCommand, Chain: p.chain()}, true
	case p.accept("savepoint"):
		return Command{Kind: SavepointCommand, Name: p.identifier()}, true
	case p.accept("release"):
		p.accept("savepoint")
		return Command{Kind: ReleaseCommand, Name: p.identifier()}, true
	}
	return Command{}, false
}

func (p *parser) transactionWord() {
	if !p.accept("work") {
		p.accept("transaction")
	}
}

func (p *parser) chain() bool { return !p.accept("and", "no", "chain") && p.accept("and", "chain") }

// transactionModes returns the modes as settings whose names start with prefix.
func (p *parser) transactionModes(prefix string) (modes []Setting) {
	add := func(name, value string) {
		modes = append(modes, Setting{Name: prefix + "transaction_" + name, Value: value})
	}
	for !p.atCommandEnd() {
		switch {
		case p.accept("isolation", "level"):
			add("isolation", p.isolationLevel())
		case p.accept("read", "only"):
			add("read_only", "on")
		case p.accept("read", "write"):
			add("read_only", "off")
		case p.accept("deferrable"):
			add("deferrable", "on")
		case p.accept("not", "deferrable"):
			add("deferrable", "off")
		default:
			p.unexpected("ISOLATION LEVEL, READ ONLY or READ WRITE")
		}
		p.accept(",")
	}
	return modes
}

func (p *parser) isolationLevel() string {
	for _, level := range []string{"read committed", "read uncommitted", "repeatable read", "serializable"} {
		if p.accept(strings.Fields(level)...) {
			return level
		}
	}
	p.unexpected("an isolation level")
	return ""
}

func (p *parser) settingCommand() (Command, bool) {
	switch {
	case p.accept("set"):
		return p.setCommand(), true
	case p.accept("reset", "all"):
		return Command{Kind: ResetCommand}, true
	case p.accept("reset"):
		return Command{Kind: ResetCommand, Name: p.settingName()}, true
	case p.is("show", "tables"), p.is("show", "queries"):
		return Command{}, false
	case p.accept("show", "all"):
		return Command{Kind: ShowCommand}, true
	case p.accept("show"):
		return Command{Kind: ShowCommand, Name: p.settingName()}, true
	}
	return Command{}, false
}

func (p *parser) setCommand() Command {
	if p.accept("session", "characteristics", "as", "transaction") {
		return Command{Kind: SetCommand, Settings: p.transactionModes("default_")}
	}
	if p.accept("transaction", "snapshot") {
		if p.peek().kind != stringToken {
			p.unexpected("the identifier of a snapshot in single quotes")
		}
		return Command{Kind: SnapshotCommand, Name: p.next().text}
	}
	c := Command{Kind: SetCommand, Local: p.accept("local")}
	if !p.is("session", "authorization") {
		p.accept("session")
	}
	if p.accept("transaction") {
		c.Local = true
		c.Settings = p.transactionModes("")
		return c
	}
	s := Setting{Name: p.settingName()}
	// SQL's own forms, such as SET TIME ZONE 'UTC', have neither.
	if !p.accept("to") {
		p.accept("=")
	}
	s.Default = p.accept("default") || s.Name == "timezone" && p.accept("local")
	if s.Name == "timezone" && p.accept("interval") {
		s.Value = "interval " + p.settingValue()
		p.accept("hour", "to", "minute")
	} else if !s.Default {
		s.Value = strings.Join(list(p, p.settingValue), ", ")
	}
	c.Settings = []Setting{s}
	return c
}

func (p *parser) settingName() string {
	switch {
	case p.accept("time", "zone"):
		return "timezone"
	case p.accept("transaction", "isolation", "level"):
		return "transaction_isolation"
	case p.accept("session", "authorization"):
		return "session_authorization"
	case p.accept("names"):
		return "client_encoding"
	case p.accept("schema"):
		return "search_path"
	}
	parts := []string{p.label().Text}
	for p.accept(".") {
		parts = append(parts, p.label().Text)
	}
	return strings.ToLower(strings.Join(parts, "."))
}

func (p *parser) settingValue() string {
	sign := ""
	if p.accept("-") {
		sign = "-"
	}
	switch p.peek().kind {
	case wordToken:
		return sign + p.next().key
	case quotedToken, stringToken, numberToken:
		return sign + p.next().text
	}
	p.unexpected("a value")
	return ""
}
