package main

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"unicode/utf8"
)

const tabColumns = 4

// A source is a parsed file with the geometry of its lines. Lines are numbered from 1.
type source struct {
	path     string
	text     []byte
	file     *ast.File
	lines    *token.File
	comments map[int]*ast.Comment  // the // comment that ends a line
	literals map[int]*ast.BasicLit // the string literal that covers most of a line
	entries  map[int]bool          // the lines that only give a constant or a key its string; gofmt keeps a pair on one line
}

func parse(path string, text []byte) (*source, error) {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, path, text, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	s := &source{
		path:     path,
		text:     text,
		file:     file,
		lines:    fset.File(file.Pos()),
		comments: map[int]*ast.Comment{},
		literals: map[int]*ast.BasicLit{},
		entries:  map[int]bool{},
	}
	for _, group := range file.Comments {
		for _, comment := range group.List {
			if comment.Text[1] == '/' {
				s.comments[s.line(comment.Pos())] = comment
			}
		}
	}
	for node := range ast.Preorder(file) {
		if literal, ok := node.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			s.addLiteral(literal)
		}
		if s.isEntry(node) {
			s.entries[s.line(node.Pos())] = true
		}
	}
	return s, nil
}

func (s *source) addLiteral(literal *ast.BasicLit) {
	for line := s.line(literal.Pos()); line <= s.line(literal.End()); line++ {
		longest := s.literals[line]
		if longest == nil ||
			s.widthOn(line, literal.Pos(), literal.End()) > s.widthOn(line, longest.Pos(), longest.End()) {
			s.literals[line] = literal
		}
	}
}

func (s *source) isEntry(node ast.Node) bool {
	var value ast.Expr
	switch node := node.(type) {
	case *ast.KeyValueExpr:
		value = node.Value
	case *ast.ValueSpec:
		if len(node.Values) != 1 {
			return false
		}
		value = node.Values[0]
	default:
		return false
	}
	line := s.line(node.Pos())
	literal := leadingString(value)
	return literal != nil && node.Pos() == s.codeStart(line) && s.codeEnd(line)-literal.End() <= token.Pos(len(" +"))
}

func (s *source) line(pos token.Pos) int { return s.lines.Line(pos) }

func (s *source) between(from, to token.Pos) []byte {
	return s.text[s.lines.Offset(from):s.lines.Offset(to)]
}

func (s *source) lineEnd(line int) token.Pos {
	if line == s.lines.LineCount() {
		return s.lines.Pos(len(bytes.TrimSuffix(s.text, []byte("\n"))))
	}
	return s.lines.LineStart(line+1) - 1
}

// codeStart returns the position after the indentation of a line.
func (s *source) codeStart(line int) token.Pos {
	text := s.between(s.lines.LineStart(line), s.lineEnd(line))
	return s.lineEnd(line) - token.Pos(len(bytes.TrimLeft(text, " \t")))
}

// codeEnd returns the position after the last token of a line.
func (s *source) codeEnd(line int) token.Pos {
	end := s.lineEnd(line)
	if comment := s.comments[line]; comment != nil {
		end = comment.Pos()
	}
	start := s.lines.LineStart(line)
	return start + token.Pos(len(bytes.TrimRight(s.between(start, end), " \t")))
}

// width returns the columns between two positions of one line.
func (s *source) width(from, to token.Pos) int {
	text := s.between(from, to)
	return utf8.RuneCount(text) + (tabColumns-1)*bytes.Count(text, []byte("\t"))
}

// widthOn returns the columns of a line's code that lie between two positions.
func (s *source) widthOn(line int, from, to token.Pos) int {
	from = max(from, s.codeStart(line))
	to = min(to, s.codeEnd(line))
	if from >= to {
		return 0
	}
	return s.width(from, to)
}

// column returns the number of columns before a position.
func (s *source) column(pos token.Pos) int { return s.width(s.lines.LineStart(s.line(pos)), pos) }

// padding returns the columns that gofmt adds before the value in a line to align it with its neighbours.
func (s *source) padding(line int) int {
	var scan scanner.Scanner
	code := s.between(s.codeStart(line), max(s.codeStart(line), s.codeEnd(line)))
	file := token.NewFileSet().AddFile("", -1, len(code))
	scan.Init(file, code, nil, 0)
	padding := 0
	for {
		pos, kind, _ := scan.Scan()
		if kind == token.EOF {
			return padding
		}
		before := code[:file.Offset(pos)]
		spaces := len(before) - len(bytes.TrimRight(before, " "))
		padding += max(0, spaces-1)
	}
}

func (s *source) indent(line int) int { return s.column(s.codeStart(line)) }
