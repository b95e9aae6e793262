//! Actions and settings that other remote services take.

use bazel_remote_apis::build::bazel::remote::execution::v2::capabilities_client::CapabilitiesClient;

use super::*;
use grey_testkit::RunsGrey;

#[tokio::test]
async fn long_command_gets_each_argument_and_an_empty_input() {
    let dev = Dev::start();
    let client = Client::of(&dev);
    for (count, width, last) in [(5_000, 120, ""), (40_000, 1, "it's \n$last")] {
        let words =
            Vec::from_iter((0..count).map(|number| format!("{number:0width$}.o")).chain([last.to_owned()]));
        let mut command = script(r#"cat; printf '%s|' "$0" "$@""#, &[]);
        command.arguments.extend(words.clone());
        let action = client.action(&command, &Directory::default(), None).await;
        let result = client.run(&action).await.result.unwrap();
        assert_eq!(result.stdout_digest, Some(digest((words.join("|") + "|").as_bytes())));
        assert_eq!(client.cached(&action).await, Ok(result));
    }
    let command = Command { arguments: vec!["a".repeat(97); 20_000], ..Default::default() };
    let action = client.action(&command, &Directory::default(), None).await;
    assert_eq!(client.start(&action).await.err(), Some(Code::InvalidArgument));
}

#[tokio::test]
async fn absolute_symlinks_travel_as_text_and_are_never_followed() {
    let dev = Dev::start();
    let (client, outside) = (Client::of(&dev), dev.home.path("outside"));
    std::fs::create_dir(&outside).unwrap();
    std::fs::write(outside.join("file"), "private").unwrap();
    let target = outside.to_str().unwrap().to_owned();
    let symlinks = vec![SymlinkNode { name: "in".to_owned(), target: target.clone(), node_properties: None }];
    let root = Directory { symlinks, ..Default::default() };
    let run = async |text, outputs: &[&str]| {
        client.run(&client.action(&script(text, outputs), &root, None).await).await
    };
    let result =
        run("mkdir tree; ln -s $(readlink in)/file tree/link", &["in", "tree"]).await.result.unwrap();
    assert_eq!(result.output_symlinks[0].target, target);
    let tree = client.get(&result.output_directories[0].tree_digest).await.unwrap();
    assert_eq!(Tree::decode(&tree[..]).unwrap().root.unwrap().symlinks[0].target, format!("{target}/file"));
    let result = run("mkdir bin; touch a; ln -s bin/../a link", &["link"]).await.result.unwrap();
    assert_eq!(result.output_symlinks[0].target, "bin/../a");
    for (text, output, reason) in [
        ("ln -s a/../../b up", "up", "keep it inside"),
        ("true", "in/new/file", "`in`"),
        ("rmdir d; mv in d", "d/file", "behind a symlink"),
        ("mkdir d; ln -s $PWD/d own", "own", "make it relative"),
    ] {
        let status = run(text, &[output]).await.status.unwrap();
        assert!(
            status.code == Code::FailedPrecondition as i32 && status.message.contains(reason),
            "{status:?}"
        );
    }
    assert!(!client.has(b"private").await && outside.read_dir().unwrap().count() == 1);
}

#[tokio::test]
async fn cache_reader_gets_the_hits_of_its_instance_and_writes_nothing() {
    let dev = Dev::start();
    let [writer, reader, viewer] = ["submitter", "cache-reader", "viewer"].map(|role| {
        let token = dev.home.grey(&["token", "create", role, "--role", role, "-t", "default"]).text;
        Client {
            token: token.trim().to_owned(),
            instance: "projects/a/instances/b".to_owned(),
            ..Client::of(&dev)
        }
    });
    dev.home.json(&["tenant", "cache", "default", "--unproved", "true"]);
    let (action, other) =
        (writer.plain("mkdir d; seq 3 | tee d/f", &["d"]).await, writer.plain("true", &[]).await);
    let name = writer.start(&action).await.unwrap().message().await.unwrap().unwrap().name;
    let result = ending(writer.wait(name).await).await.result.unwrap();
    assert_eq!(reader.get(&result.stdout_digest).await.unwrap(), b"1\n2\n3\n");
    assert_eq!(reader.cached(&action).await, Ok(result));
    assert_eq!(reader.put_as(digest(b"new"), b"new").await, Code::PermissionDenied);
    assert_eq!(reader.claim(&other, b"").await, Err(Code::PermissionDenied));
    assert_eq!(reader.start(&other).await.err(), Some(Code::PermissionDenied));
    assert_eq!(viewer.cached(&action).await, Err(Code::PermissionDenied));
    writer.claim(&other, b"").await.unwrap();
    for known in [action, other] {
        assert!(reader.cached(&known).await.is_ok());
        assert_eq!(
            reader.cached(&ExecuteRequest { instance_name: "main".to_owned(), ..known }).await,
            Err(Code::NotFound)
        );
    }
    assert!(dev.home.grey(&["tenant", "cache", "default"]).text.contains("60 % (3 of 5 lookups"));

    for (header, expected) in [
        ("x-buildbuddy-platform.container-registry-username", Ok(false)),
        ("x-buildbuddy-platform.container-image", Err(Code::InvalidArgument)),
    ] {
        let mut request = Request::new(GetCapabilitiesRequest::default());
        request.metadata_mut().insert("x-buildbuddy-api-key", reader.token.parse().unwrap());
        request.metadata_mut().insert(header, "a".parse().unwrap());
        let found = answer(CapabilitiesClient::new(reader.channel.clone()).get_capabilities(request).await);
        assert_eq!(
            found.map(|all| all
                .cache_capabilities
                .unwrap()
                .action_cache_update_capabilities
                .unwrap()
                .update_enabled),
            expected
        );
    }
}
