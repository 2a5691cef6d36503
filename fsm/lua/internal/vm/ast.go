package vm

// variable is a local variable of a function.
type variable struct {
	name     string
	slot     int  // index of its register in the function's frame
	captured bool // a closure uses the variable, so it lives in a cell
}

// Expression nodes of the syntax tree.
type (
	expression any

	constExpr  struct{ v Value }
	varargExpr struct{}
	localExpr  struct{ v *variable }
	upvalExpr  struct {
		index int
		name  string
	}
	globalExpr struct {
		name string
		line int
	}
	indexExpr struct {
		object, key expression
		line, depth int
	}
	callExpr struct {
		fn     expression
		method string // method name; "" if this is not a method call
		args   []expression

		line, depth int
	}
	binaryExpr struct {
		op          string
		left, right expression
		line, depth int
	}
	unaryExpr struct {
		op          string
		operand     expression
		line, depth int
	}
	parenExpr struct { // parentheses truncate an expression to its first value
		inner expression
		depth int
	}
	tableExpr struct {
		items  []expression // positional fields: t[1], t[2], ...
		keys   []expression
		values []expression
		order  []bool // for each field in source order, whether it is positional

		line, depth int
	}
	functionExpr struct {
		f    *function
		line int
	}
)

// function is the syntax tree of a function.
type function struct {
	parent   *function
	params   []*variable
	vararg   bool
	argTable *variable // the implicit local "arg" of a vararg function; it starts as nil if the body uses "..."
	next     int       // first free register
	slots    int       // total number of registers
	upvalues []upvalue
	body     []statement
	hasDots  bool        // the body uses the vararg expression "..."
	active   []*variable // while parsing: the locals in scope, innermost last
	loops    int         // while parsing: the number of loops around the current statement
	line     int
}

// Statement nodes of the syntax tree.
type (
	statement any

	localStmt struct {
		vars   []*variable
		values []expression
		line   int
	}
	assignStmt struct {
		targets []expression
		values  []expression
		line    int
	}
	callStmt  struct{ call *callExpr }
	doStmt    struct{ body []statement }
	whileStmt struct {
		cond expression
		body []statement
	}
	repeatStmt struct {
		body []statement
		cond expression
	}
	ifStmt struct {
		conds []expression
		thens [][]statement
		other []statement
	}
	numericFor struct {
		v                  *variable
		start, limit, step expression // step may be nil
		body               []statement
		line               int
	}
	genericFor struct {
		base   int // first of three hidden registers: function, state, control
		vars   []*variable
		values []expression
		body   []statement
		line   int
	}
	localFunction struct {
		v *variable
		f *functionExpr
	}
	returnStmt struct {
		values []expression
		line   int
	}
	breakStmt struct{}
)
