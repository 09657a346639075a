package syntax

import (
	"errors"
	"slices"
	"strings"
	"unicode/utf8"

	"ottla.dev/ottla/internal/data/sqlstate"
)

// CommandKind is the kind of a command.
type CommandKind int

// The kinds of commands, with the fields that they use.
const (
	EmptyCommand      CommandKind = iota
	StatementCommand              // Statement
	SubscribeCommand              // Statement, which is a query
	CopyCommand                   // Inner, Format and Header
	DeclareCommand                // Name, Inner and Hold
	FetchCommand                  // Name, Count and Timeout
	MoveCommand                   // Name and Count
	CloseCommand                  // Name, which is empty for ALL
	BeginCommand                  // Settings
	CommitCommand                 // Chain
	RollbackCommand               // Chain
	SavepointCommand              // Name
	ReleaseCommand                // Name
	RollbackToCommand             // Name
	SetCommand                    // Settings and Local
	ResetCommand                  // Name, which is empty for ALL
	ShowCommand                   // Name, which is empty for ALL
	PrepareCommand                // Name, Types and Inner
	ExecuteCommand                // Name, and Statement, which selects the arguments if there are any
	DeallocateCommand             // Name, which is empty for ALL
	DiscardCommand                // Name: all, plans, sequences or temp
	UnlistenCommand
	SnapshotCommand // Name, which is that of an exported snapshot
)

// CopyFormat is the format of the rows of COPY.
type CopyFormat int

// The formats.
const (
	CopyText CopyFormat = iota
	CopyCSV
	CopyBinary
)

// AllRows is the Count of FETCH ALL.
const AllRows = -1

// Command is what a client of the PostgreSQL protocol may send: a statement, or a command to its connection.
type Command struct {
	Kind      CommandKind
	Statement Statement
	Inner     *Command
	// Name is in lower case unless it was quoted.
	Name     string
	Types    []Type
	Settings []Setting
	Count    int64
	Timeout  string // an interval, or ""

	Format CopyFormat

	Hold, Chain, Local, Header bool
}

// ParseCommands parses commands that are separated by semicolons.
func ParseCommands(source string) ([]Command, error) {
	if len(source) > MaxLength {
		return nil, sqlstate.Errorf(sqlstate.ProgramLimitExceeded,
			"query too long: %d bytes; the limit is %d", len(source), MaxLength)
	}
	if !utf8.ValidString(source) {
		return nil, sqlstate.With(sqlstate.CharacterNotInRepertoire, errors.New("the query is not valid UTF-8"))
	}
	tokens, _, err := lex(source)
	if err != nil {
		return nil, err
	}
	p := &parser{source: source, tokens: tokens, closers: matchParentheses(tokens)}
	var all []Command
	for p.peek().kind != endToken {
		if p.accept(";") {
			continue
		}
		all = append(all, p.command())
		if !p.atCommandEnd() {
			p.unexpected("the end of the query")
		}
	}
	if p.err != nil {
		return nil, p.err
	}
	return all, nil
}

func (p *parser) atCommandEnd() bool { return p.peek().kind == endToken || p.is(";") }

func (p *parser) command() Command {
	switch {
	case p.accept("copy"):
		return p.copyCommand()
	case p.accept("declare"):
		return p.declareCommand()
	case p.accept("fetch"):
		return p.fetchCommand(FetchCommand)
	case p.accept("move"):
		return p.fetchCommand(MoveCommand)
	case p.accept("close"):
		return Command{Kind: CloseCommand, Name: p.identifierOrAll()}
	case p.accept("prepare"):
		return p.prepareCommand()
	case p.accept("execute"):
		return p.executeCommand()
	case p.accept("deallocate"):
		p.accept("prepare")
		return Command{Kind: DeallocateCommand, Name: p.identifierOrAll()}
	case p.accept("discard"):
		return p.discardCommand()
	case p.accept("unlisten"):
		if !p.accept("*") {
			p.identifier()
		}
		return Command{Kind: UnlistenCommand}
	case p.is("listen"), p.is("notify"):
		p.failUnsupported(p.peek().Span, "LISTEN and NOTIFY are not supported; use SUBSCRIBE")
	}
	if c, ok := p.transactionCommand(); ok {
		return c
	}
	if c, ok := p.settingCommand(); ok {
		return c
	}
	return p.statementOrSubscription()
}

// identifier reads the name of a cursor, a savepoint or a prepared statement.
func (p *parser) identifier() string {
	name := p.label()
	if name.Quoted {
		return name.Text
	}
	return strings.ToLower(name.Text)
}

func (p *parser) identifierOrAll() string {
	if p.accept("all") {
		return ""
	}
	return p.identifier()
}

func (p *parser) statementOrSubscription() Command {
	if !p.accept("subscribe") {
		return Command{Kind: StatementCommand, Statement: p.statement()}
	}
	p.accept("to")
	if !p.accept("(") {
		return Command{Kind: SubscribeCommand, Statement: p.wholeTable()}
	}
	start := p.peek().Span
	c := Command{Kind: SubscribeCommand, Statement: p.statement()}
	p.requireQuery(c, start)
	p.expect(")")
	return c
}

// queryOrSubscription reads what a cursor or COPY may hold.
func (p *parser) queryOrSubscription() *Command {
	start := p.peek().Span
	c := p.statementOrSubscription()
	p.requireQuery(c, start)
	return &c
}

func (p *parser) requireQuery(c Command, at Span) {
	if c.Statement.Kind != SelectStatement || c.Statement.Explain {
		p.fail(at, "syntax error: expected a query")
	}
}

// wholeTable reads a name, and returns SELECT * FROM that name.
func (p *parser) wholeTable() Statement {
	first := p.at
	p.qualifiedTopic()
	return p.statementOf([]string{"select", "*", "from"}, first)
}

// statementOf parses the given words and symbols, followed by the tokens that were read from index first on.
func (p *parser) statementOf(keys []string, first int) Statement {
	if p.err != nil {
		return Statement{}
	}
	start := p.tokens[first].Start
	end := p.tokens[p.at-1].End
	var tokens []token
	for _, key := range keys {
		t, _ := unquoted(key)
		t.Span = Span{start, start}
		tokens = append(tokens, t)
	}
	tokens = slices.Concat(tokens, p.tokens[first:p.at], []token{{Span: Span{end, end}}})
	inner := &parser{source: p.source, tokens: tokens, closers: matchParentheses(tokens)}
	s := inner.statement()
	p.err = inner.err
	return s
}

func (p *parser) prepareCommand() Command {
	if p.is("transaction") && p.ahead(1).kind == stringToken {
		p.unsupported("PREPARE TRANSACTION")
	}
	c := Command{Kind: PrepareCommand, Name: p.identifier()}
	if p.accept("(") {
		c.Types = list(p, p.typeName)
		p.expect(")")
	}
	p.expect("as")
	inner := p.statementOrSubscription()
	c.Inner = &inner
	return c
}

func (p *parser) executeCommand() Command {
	c := Command{Kind: ExecuteCommand, Name: p.identifier()}
	if p.accept("(") {
		first := p.at
		list(p, p.expr)
		c.Statement = p.statementOf([]string{"select"}, first)
		p.expect(")")
	}
	return c
}

func (p *parser) discardCommand() Command {
	what := p.peek().key
	if what == "temporary" {
		what = "temp"
	}
	if !slices.Contains([]string{"all", "plans", "sequences", "temp"}, what) {
		p.unexpected("ALL, PLANS, SEQUENCES or TEMP")
	}
	p.next()
	return Command{Kind: DiscardCommand, Name: what}
}
