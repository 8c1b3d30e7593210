//! Splits settings such as `read=maps, weather write=notes` into their parts.

/// Returns the words of a text. A space after a comma does not end a list.
pub(crate) fn assignments(text: &str) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match parts.last_mut() {
            Some(list) if list.ends_with(',') && !word.contains('=') => list.push_str(word),
            _ => parts.push(word.to_owned()),
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use crate::access::Rights;
    use crate::id::NodeName;
    use crate::scope::LinkScopes;

    #[test]
    fn lists_can_have_spaces_after_commas() {
        let rights: Rights = "read=maps, admin write=a,\r\n b".parse().unwrap();
        assert_eq!(rights.to_string(), "read=maps,admin write=a,b");
        let scopes = LinkScopes::parse("ship: send=a, b, receive=c").unwrap();
        assert_eq!(scopes.of(&NodeName::new("ship").unwrap()).unwrap().to_string(), "send=a,b receive=c");
    }
}
