//! Generates random templates that are mostly well-typed. See `signatures` for the type letters.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::TemplateCase;
use crate::signatures::{self, FunctionSignature};

// Each table lists alternatives separated by `¦`.
const WORDS: &str = "a¦b¦foo¦Bar¦HTTP¦X¦2¦404¦ ¦ ¦_¦-¦.¦,¦/¦é¦É¦ß¦世¦😀¦<&>¦'¦=¦+¦%¦\\n¦\\t¦\\\"¦\\\\¦\\u2028¦\\u00a0¦\\x01¦\\x7f¦}}¦two words";
const NUMBERS: &str = r#"0¦1¦-7¦42¦0x1F¦0o17¦1_000¦'a'¦9223372036854775807¦0.1¦0.2¦-2.5¦1e3¦1e21¦1e-7¦123456789.125¦$.s.port¦$.s.big¦$.s.ratio¦$.s.zero¦"12"¦"-3"¦"010"¦"0x10"¦"1.50"¦"8.0"¦"1e2"¦"1_0"¦" 1"¦"x"¦""¦true¦$.s.null"#;
const OTHER_VALUES: &str =
    "nil¦.¦$.s.null¦$.s.absent¦$.absent.deeper¦$.s.map.b.a¦($.s.map).d¦$x¦$x";
const KEYS: &str = r#""a"¦"a"¦"b"¦"b"¦"c"¦"d"¦""¦" "¦",""#;
const PATTERNS: &str = r"a¦[a-z]+¦\d+¦\w¦\s*¦\S+¦\b¦\W¦^¦$¦.¦(o)¦(?P<n>[A-Z])¦(a|b)?¦[^\w-]¦[[:upper:]]¦[]a[]¦\pL¦\p{Lu}¦(?i:B)¦o{2}¦{x}¦\Q.+\E¦\.¦\<¦[+--]¦[&&a]¦x*?¦|";
const REPLACEMENTS: &str = "x¦$1¦${1}¦$0¦$n¦${n}¦$$¦$¦${¦$2¦-¦$01";
const JSON: &str = r#"null¦1¦-0¦1e21¦1e999¦"a\u00e9<"¦[]¦{}¦[1,null,{"a":[]}]¦{"b":1,"a":{"c":1.5},"b":2}¦ true ¦{¦[1,]¦1 2¦"#;
const ENCODED: &str = r"YQ==¦YWI=¦YWJj¦YR==¦ME======¦MFRGG===¦MFRGGZDF¦Y¦=¦!¦\n";
const EXTERNAL: &str =
    "HOST¦PORT¦LIST¦UNSET¦partial.txt¦absent.txt¦$HOST:${PORT}/$UNSET.¦$$ $1a ${} $ ${HOST¦a$";
const TYPE_NAMES: &str = "string¦int¦int64¦float64¦bool¦slice¦map¦invalid¦<nil>¦[]string¦[]interface {}¦map[string]interface {}";
const PATH_PARTS: &str = "/¦/¦/¦.¦..¦a¦b.c¦.d";
const TEXTS: &str = "a¦ ¦\n¦\r\n¦\t b ¦\u{a0}¦é¦}}¦\"k\": ¦{ ¦-";

pub struct TemplateGenerator {
    random: StdRng,
    signatures: Vec<FunctionSignature>,
    /// The index of the signature for single-call cases. It advances round-robin, so that every signature is exercised.
    next_signature: usize,
    is_in_range: bool,
    /// Whether the generated body may call a template. Only the main body may, which rules out recursion.
    may_call_template: bool,
}

impl TemplateGenerator {
    pub fn new(seed: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            signatures: signatures::all(),
            next_signature: 0,
            is_in_range: false,
            may_call_template: false,
        }
    }

    pub fn case(&mut self) -> TemplateCase {
        if self.random.random_bool(0.2) {
            return self.program();
        }
        self.next_signature = (self.next_signature + 1) % self.signatures.len();
        let depth = self.random.random_range(0..3);
        let call = self.call(self.signatures[self.next_signature], depth);
        TemplateCase(vec![format!(
            "{{{{ $x := 1 }}}}{{{{ $r := {call} }}}}{{{{ $r }}}} {{{{ typeOf $r }}}} {{{{ toJson $r }}}}"
        )])
    }

    fn program(&mut self) -> TemplateCase {
        self.may_call_template = true;
        let main = self.body(2);
        self.may_call_template = false;
        let opening = self.pick(r#"define "leaf"¦block "leaf" .s"#);
        let first = format!("{{{{ {opening} }}}}{}{{{{ end }}}}", self.body(1));
        let mut files = vec![main + &first, self.body(0)];
        if self.random.random_bool(0.3) {
            files.push(format!(
                "{{{{ define `leaf` }}}}{}{{{{ end }}}}",
                self.body(0)
            ));
        }
        TemplateCase(files)
    }

    fn body(&mut self, depth: usize) -> String {
        format!(
            "{{{{ $x := {} }}}}{}",
            self.pick("1¦`x`¦.¦list"),
            self.nodes(depth)
        )
    }

    fn pick(&mut self, table: &'static str) -> &'static str {
        let alternatives: Vec<_> = table.split('¦').collect();
        alternatives.choose(&mut self.random).unwrap()
    }

    fn pick_several(&mut self, table: &'static str, max_count: usize) -> String {
        let count = self.random.random_range(0..=max_count);
        (0..count).map(|_| self.pick(table)).collect()
    }

    fn action(&mut self, content: &str) -> String {
        let opening = self.pick("{{¦{{ ¦{{- ¦{{\r\n¦{{-\n\t");
        format!(
            "{opening}{content}{}",
            self.pick("}}¦ }}¦ -}}¦\r\n}}¦\r\n-}}")
        )
    }

    fn nodes(&mut self, depth: usize) -> String {
        let count = self.random.random_range(0..4);
        (0..count)
            .map(|_| self.node(depth) + &self.pick_several(TEXTS, 2))
            .collect()
    }

    fn node(&mut self, depth: usize) -> String {
        let value = self.pipeline('a', 1);
        let content = match self.random.random_range(0..12) {
            0 | 1 if depth > 0 => return self.condition(depth - 1),
            2 | 3 if depth > 0 => return self.range(depth - 1),
            4 => {
                return format!(
                    "{}/* a }}}}\r\n\" */{}",
                    self.pick("{{¦{{- "),
                    self.pick("}}¦ -}}")
                );
            }
            5 => format!("$x {} {value}", self.pick(":=¦=")),
            6 if self.may_call_template => {
                format!("template {} {value}", self.pick("`leaf`¦\"1.tmpl\""))
            }
            7 if self.is_in_range => self.pick("break¦continue").to_owned(),
            8 => self.pick(".¦$x").to_owned(),
            _ => value,
        };
        self.action(&content)
    }

    fn condition(&mut self, depth: usize) -> String {
        let keyword = self.pick("if¦with");
        let mut text = String::new();
        for branch in 0..self.random.random_range(1..4) {
            let chain = if branch > 0 { "else " } else { "" };
            let head = format!(
                "{chain}{keyword} {}{}",
                self.pick("¦¦$x := "),
                self.pipeline('a', 1)
            );
            text += &(self.action(&head) + &self.nodes(depth));
        }
        text + &self.ending(depth)
    }

    fn range(&mut self, depth: usize) -> String {
        let variables = self.pick("¦$x := ¦$x = ¦$k, $x := ¦$x, $v := ");
        let kind = *['l', 'l', 'd', 'i'].choose(&mut self.random).unwrap();
        let head = format!("range {variables}{}", self.pipeline(kind, 1));
        let was_in_range = std::mem::replace(&mut self.is_in_range, true);
        let text = self.action(&head) + &self.nodes(depth);
        self.is_in_range = was_in_range;
        text + &self.ending(depth)
    }

    fn ending(&mut self, depth: usize) -> String {
        if self.random.random_bool(0.5) {
            return self.action("end");
        }
        self.action("else") + &self.nodes(depth) + &self.action("end")
    }

    fn pipeline(&mut self, kind: char, depth: usize) -> String {
        self.operand(kind, depth).replace("nil", "$.absent")
    }

    fn call(&mut self, signature: FunctionSignature, depth: usize) -> String {
        let mut arguments = Vec::new();
        let mut kinds = signature.parameters.chars().peekable();
        while let Some(kind) = kinds.next() {
            let count = kinds
                .next_if_eq(&'*')
                .map_or(1, |_| self.random.random_range(0..4));
            arguments.extend((0..count).map(|_| self.argument(kind, depth)));
        }
        if self.random.random_bool(0.01) {
            arguments.pop();
        }
        let is_piped = self.random.random_bool(0.3);
        let piped = arguments.pop_if(|_| is_piped).map(|last| last + " | ");
        let FunctionSignature { name, suffix, .. } = signature;
        format!(
            "{}{name} {}{suffix}",
            piped.unwrap_or_default(),
            arguments.join(" ")
        )
    }

    /// Generates an argument, occasionally of the wrong type.
    fn argument(&mut self, kind: char, depth: usize) -> String {
        if !"LDp".contains(kind) && self.random.random_bool(0.02) {
            return self.pick("nil¦$.s.null¦$.s.absent¦2.0¦1.5¦`a`¦true¦(add 1)¦$.s.zero¦(list)¦(split `` ``)").to_owned();
        }
        self.operand(kind, depth)
    }

    fn operand(&mut self, kind: char, depth: usize) -> String {
        if depth > 0 && "asbnld".contains(kind) && self.random.random_bool(0.6) {
            let fits = |signature: &&FunctionSignature| {
                signature.result != "-" && (kind == 'a' || signature.result.starts_with(kind))
            };
            let candidates: Vec<_> = self.signatures.iter().filter(fits).copied().collect();
            let signature = *candidates.choose(&mut self.random).unwrap();
            return format!("({})", self.call(signature, depth - 1));
        }
        match kind {
            'a' => {
                let kind = *['s', 'k', 'b', 'n', 'i', 'l', 'd', '?']
                    .choose(&mut self.random)
                    .unwrap();
                self.operand(kind, 0)
            }
            's' if self.random.random_bool(0.1) => {
                self.pick("$.s.name¦$.s.blank¦`raw\r\n\\n`").to_owned()
            }
            's' => format!("\"{}\"", self.pick_several(WORDS, 7)),
            'L' => format!("(list {} 2 `c` 4.5 nil 6 7 8)", self.operand('a', depth)),
            'D' => format!("(deepCopy {})", self.operand('d', depth)),
            'd' if self.random.random_bool(0.5) => {
                let parts = ['k', 'a', 'k', 'd'].map(|kind| self.operand(kind, 0));
                format!("(dict {})", parts.join(" "))
            }
            _ => self.leaf(kind),
        }
    }

    fn leaf(&mut self, kind: char) -> String {
        match kind {
            'i' => self.random.random_range(-3..=12).to_string(),
            'p' => self.random.random_range(0..=4).to_string(),
            'r' => {
                let pattern = self.pick_several(PATTERNS, 3);
                // Only Go allows two groups of the same name.
                let duplicates = pattern.matches("?P<n>").count().saturating_sub(1);
                format!("`{}`", pattern.replacen("?P<n>", "", duplicates))
            }
            'R' => format!("`{}`", self.pick_several(REPLACEMENTS, 3)),
            '/' => format!("`{}`", self.pick_several(PATH_PARTS, 7)),
            'e' => format!("\"{}\"", self.pick_several(ENCODED, 2)),
            'j' => format!("`{}`", self.pick(JSON)),
            'E' => format!("`{}`", self.pick(EXTERNAL)),
            't' => format!("`{}`", self.pick(TYPE_NAMES)),
            'F' => format!("`{}`", self.format()),
            _ => self
                .pick(match kind {
                    'b' => "true¦false¦$.s.on¦$.s.off",
                    'n' => NUMBERS,
                    'f' => "0.5¦0.25¦0.0¦1.0¦$.s.ratio",
                    'k' => KEYS,
                    'l' => "$.s.hosts¦$.s.none¦$.s.mixed¦(list 1 1.0 `a` 1 ``)¦(rest (list))",
                    'd' => "$.s.map¦$.s.map.b¦$.s.empty¦dict",
                    _ => OTHER_VALUES,
                })
                .to_owned(),
        }
    }

    /// Generates a `printf` format. `#`, `%b` and `%x` are left to `edge_cases.txt`, because this crate does not support them for
    /// floats.
    fn format(&mut self) -> String {
        let directives = (0..self.random.random_range(1..3)).map(|_| {
            let flags = self.pick_several("+¦-¦ ¦0", 2);
            let width = self.pick("¦¦¦1¦7¦12");
            let precision = self.pick("¦¦¦¦.¦.0¦.2¦.9");
            let index = self.pick("¦¦¦¦¦¦¦¦[1]¦[2]¦[0]¦[x]");
            let verb = self.pick("v¦v¦s¦s¦d¦d¦q¦t¦T¦f¦F¦e¦E¦g¦G¦o¦O¦c¦U¦%¦z");
            format!(
                "{}%{flags}{width}{precision}{index}{verb}",
                self.pick("¦é:")
            )
        });
        directives.collect()
    }
}
